import type { Demand, OwnScale } from './responses.ts'
import { toPeer } from '../../cluster/tags/index.ts'
import type { PeerRequests } from '../../cluster/peers/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import type { Overrides } from './overrides.ts'
import { type Replicas, type ReplicaSources, listReplicas } from './replicas.ts'

interface OverviewDeps {
  readonly serf: Pick<Serf, 'members' | 'local'>
  readonly peers: Pick<PeerRequests, 'askEach'>
  readonly overrides: Pick<Overrides, 'get'>
  /** Undefined if this node isn't a load balancer. */
  readonly demands: (() => readonly Demand[]) | undefined
  readonly problems: () => readonly Problem[]
}

/** The reason why this host can't start a replica of a service. */
interface Problem {
  readonly service: string
  readonly detail?: string | undefined
}

/**
 * The timeout for responses from other agents. It is short because a user is waiting, and because the
 * replica counts are available from the tags anyway.
 */
const RESPONSE_TIMEOUT_MS = 1_500

/**
 * Reports how many replicas there are, where they run, and why. It works on any node: it reads the
 * members' tags, and asks other agents for the details.
 */
export class Overview {
  readonly #deps: OverviewDeps

  constructor(deps: OverviewDeps) {
    this.#deps = deps
  }

  /**
   * Returns this node's replica demands and start problems, for other agents. These details aren't
   * included in the tags.
   */
  reportOwnScale(): OwnScale {
    const { demands, problems } = this.#deps
    const details = problems().flatMap(({ service, detail }) => (detail ? { service, detail } : []))
    return { demands: demands?.() ?? [], problems: details }
  }

  /** Lists the replicas of all scaled services, using only what this node already knows. */
  listKnownReplicas(): Replicas[] {
    return listReplicas(this.#sources())
  }

  /**
   * Like `listKnownReplicas`, but also asks the load balancers about their traffic, and asks hosts why their
   * replicas fail to start. Never throws.
   * @param name the service or pool to ask about. Defaults to all of them.
   */
  async fetchReplicas(name = ''): Promise<Replicas[]> {
    const options = { timeoutMs: RESPONSE_TIMEOUT_MS, purpose: 'scale' } as const
    const { responses } = await this.#deps.peers.askEach(
      this.#nodesToAsk(name),
      'GET /internal/own-scale',
      {},
      options,
    )
    const localSources = this.#sources()
    const others = [...responses.values()].flatMap(({ demands }) => demands)
    return listReplicas({
      ...localSources,
      demands: this.#deps.demands?.() ?? others,
      detailOf: (host, service) =>
        localSources.detailOf(host, service) ??
        findProblemDetail(responses.get(host)?.problems, service),
    })
  }

  #sources(): ReplicaSources {
    const { serf, overrides, demands, problems } = this.#deps
    const self = serf.local().name
    const localProblems = problems()
    return {
      members: serf.members().map(toPeer),
      demands: demands?.() ?? [],
      overrideOf: name => overrides.get(name),
      detailOf: (host, service) =>
        host === self ? findProblemDetail(localProblems, service) : undefined,
    }
  }

  /**
   * Returns the hosts on which replicas fail to start. If this node isn't a load balancer, also returns
   * the load balancers.
   */
  #nodesToAsk(name: string): string[] {
    const { serf, demands } = this.#deps
    const balancers = this.#sources().members.filter(
      ({ status, balancer }) => demands === undefined && status === 'alive' && balancer?.wanted.size,
    )
    const failing = this.listKnownReplicas()
      .filter(replicas => ['', replicas.name, replicas.pool].includes(name))
      .flatMap(({ hosts }) => hosts)
      .filter(({ unschedulable }) => unschedulable === 'no-image' || unschedulable === 'starts-fail')
    return [...balancers, ...failing].map(node => node.name).filter(node => node !== serf.local().name)
  }
}

function findProblemDetail(
  problems: readonly Problem[] | undefined,
  service: string,
): string | undefined {
  return problems?.find(problem => problem.service === service)?.detail
}
