import type { Scope } from '../base/index.ts'
import { type Call, type PeerQueries, peerOf } from '../cluster/index.ts'
import {
  count,
  INVALID,
  type JsonField,
  oneOf,
  optional,
  row,
  text,
  valuesThatFit,
} from '../codec/index.ts'
import type { Engine } from '../serf/index.ts'
import type { Demand, DemandReason, DemandTrouble } from './demand.ts'
import type { Overrides } from './overrides.ts'
import { type Replicas, type ReplicaSources, replicasIn } from './replicas.ts'

interface OverviewDeps {
  readonly serf: Pick<Engine, 'members' | 'local'>
  readonly peers: PeerQueries
  readonly overrides: Pick<Overrides, 'get'>
  /** Undefined if this node is no balancer. */
  readonly demands: (() => readonly Demand[]) | undefined
  /** Says why this host starts no replica of a service. */
  readonly detailOf: (service: string) => string | undefined
}

/** Shows any node how many replicas there are, where, and why. It reads the tags, and asks others for the rest. */
export class Overview {
  readonly #deps: OverviewDeps

  constructor(deps: OverviewDeps, scope: Scope) {
    const { peers, demands, detailOf } = deps
    this.#deps = deps
    scope.defer(peers.answer(DETAIL_CALL, async service => detailOf(service) ?? ''))
    if (demands === undefined) return
    // The last demands are left out if not all fit.
    const wantedFirst = (name: string) =>
      demands().toSorted(
        (a, b) =>
          Number([b.pool, b.service].includes(name)) - Number([a.pool, a.service].includes(name)),
      )
    scope.defer(peers.answer(DEMANDS_CALL, async name => wantedFirst(name)))
  }

  /** Returns what this node knows without asking others. */
  known(): Replicas[] {
    return replicasIn(this.#sources())
  }

  /**
   * Like `known`, but asks the balancers for the traffic, and hosts why their starts fail. Never throws.
   * @param name the service or pool that matters. Default: all
   */
  async ask(name = ''): Promise<Replicas[]> {
    const [demands, details] = await Promise.all([this.#askForDemands(name), this.#askForDetails(name)])
    const own = this.#sources()
    return replicasIn({
      ...own,
      demands: [...own.demands, ...demands],
      detailOf: (host, service) =>
        own.detailOf(host, service) ?? (details.get(service)?.get(host) || undefined),
    })
  }

  #sources(): ReplicaSources {
    const { serf, overrides, demands, detailOf } = this.#deps
    return {
      members: serf.members().map(peerOf),
      demands: demands?.() ?? [],
      overrideOf: name => overrides.get(name),
      detailOf: (host, service) => (host === serf.local().name ? detailOf(service) : undefined),
    }
  }

  async #askForDemands(name: string): Promise<Demand[]> {
    if (this.#deps.demands !== undefined) return []
    const balancers = this.#sources().members.filter(
      ({ status, balancer }) => status === 'alive' && balancer?.wanted.size,
    )
    const { answers } = await this.#deps.peers.askNodes(
      DEMANDS_CALL,
      balancers.map(({ name }) => name),
      name,
    )
    return [...answers.values()].flat()
  }

  /** @returns the details by service and host */
  async #askForDetails(name: string): Promise<Map<string, Map<string, string>>> {
    const { serf, peers } = this.#deps
    const wanted = this.known().filter(replicas => ['', replicas.name, replicas.pool].includes(name))
    const asks = wanted.slice(0, SERVICES_ASKED_MAX).map(async ({ name: service, hosts }) => {
      const troubled = hosts.filter(
        ({ obstacle }) => obstacle === 'no-image' || obstacle === 'starts-fail',
      )
      const others = troubled.map(({ name }) => name).filter(host => host !== serf.local().name)
      return [service, (await peers.askNodes(DETAIL_CALL, others, service)).answers] as const
    })
    return new Map(await Promise.all(asks))
  }
}

const SERVICES_ASKED_MAX = 32
/** Short, because a person waits, and the tags have the numbers anyway. */
const TIMES = { timeoutMs: 1_500, retryMs: 500 }

const DETAIL_CALL: Call<string, string> = {
  name: 'obstacle',
  request: text(),
  answer: text(256),
  ...TIMES,
}

const REASON_CODES: readonly DemandReason['code'][] = [
  'traffic',
  'fixed',
  'min',
  'max',
  'earlier-peak',
  'failing',
  'deploy',
  'no-help',
  'asleep',
  'woken',
]
const TROUBLES: readonly DemandTrouble[] = ['at-max', 'needs-concurrency', 'no-help', 'hosts-busy']
const HUNDREDTHS = count(0.01)

const DEMAND_ROW = row({
  pool: text(),
  service: optional(text(), 0),
  min: count(),
  max: count(),
  wanted: count(),
  need: HUNDREDTHS,
  ready: count(),
  requestsPerSecond: HUNDREDTHS,
  code: oneOf(REASON_CODES),
  agoMs: count(1_000),
  fallsInMs: count(1_000),
  trouble: optional(oneOf(TROUBLES), 0),
})

/** Skips invalid rows. */
const DEMANDS: JsonField<readonly Demand[]> = {
  write: demands => {
    const rows = demands.map(({ reason, troubles, ...demand }) =>
      DEMAND_ROW.write({ agoMs: 0, fallsInMs: 0, ...demand, ...reason, trouble: troubles[0] }),
    )
    return valuesThatFit(rows, 2) // 2 bytes for `[]`
  },
  read: json => {
    if (!Array.isArray(json)) return INVALID
    const rows = json.map(DEMAND_ROW.read).filter(demand => demand !== INVALID)
    return rows.map(({ code, agoMs, fallsInMs, trouble, service, ...demand }) => ({
      ...demand,
      service,
      reason: code === 'earlier-peak' ? { code, agoMs, fallsInMs } : { code },
      troubles: trouble === undefined ? [] : [trouble],
    }))
  },
}

const DEMANDS_CALL: Call<string, readonly Demand[]> = {
  name: 'demands',
  request: text(),
  answer: DEMANDS,
  ...TIMES,
}
