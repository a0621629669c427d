/**
 * A simulated host that runs the real `Application` and `ReleaseDeploy` classes. Its disk, services and
 * requests are simulated.
 */
import { type Clock, type Random, sleep } from '../../../src/base/tools/index.ts'
import { PeerUnreachableError, RefusedError } from '../../../src/cluster/api/index.ts'
import { withBalancerRole } from '../../../src/cluster/tags/tags.ts'
import type { DeployId, LeaseRequest } from '../../../src/replicas/applications/application.ts'
import {
  Application,
  CompleteReleases,
  listDomainChanges,
  type ReleaseSet,
  listServiceChanges,
  computeReleaseSetSettings,
} from '../../../src/replicas/applications/index.ts'
import type { Deploy, Release, SavedApplication } from '../../../src/replicas/applications/schema.ts'
import { DeployRecord } from '../../../src/replicas/rollout/record.ts'
import { ReleaseDeploy, type ReleaseRequest } from '../../../src/replicas/rollout/release-deploy.ts'
import type { StateNode, StateCluster } from '../state/cluster.ts'

export const APP = 'shop'
/**
 * The first letter of a release's ID encodes what is wrong with the release. With `errors`, users' POST
 * requests fail.
 */
export const FLAWS = { none: 'a', noStart: 'b', errors: 'c', workerCrash: 'd', homePage: 'e' }
const START_MS = 1_000
const SLOW_APPLY_MS_MAX = 20_000

export interface Fleet {
  readonly cluster: StateCluster
  readonly random: Random
  /** The first host is the load balancer. */
  readonly hosts: Host[]
  readonly jobs: Job[]
  /** The deploys that any host has ever saved as complete. */
  readonly completed: Deploy[]
  readonly problems: Set<string>
  /** The kinds of faults that have been injected during this run. */
  readonly struck: Set<string>
  migrationMs: number
  /** Called for each request and each disk write, so that the run can inject a fault at that point. */
  readonly step: (what: string) => void
}

export interface Job {
  readonly deploy: Deploy
  readonly record: DeployRecord
  readonly interrupt: AbortController
  readonly host: Host
  /** Returns false once the job has finished or its agent has been killed. */
  readonly lives: () => boolean
}

export class Host {
  readonly node: StateNode
  readonly name: string
  /**
   * The number of active faults of each kind. `mute` drops everything that the host sends, `deaf` drops
   * everything that it receives, and `slow` makes it take a long time to apply each release set.
   */
  readonly faults = { frozen: 0, cut: 0, mute: 0, deaf: 0, lossy: 0, full: 0, slow: 0 }
  /** The deploys that root has offered on this host and no job has withdrawn, as keys from `keyOf`. */
  readonly offered = new Set<string>()
  /** Every release that root has ever offered on this host. */
  readonly releases = new Set<string>()
  /** The release that each service runs. Services keep running when the agent is killed. */
  services: Record<string, { release: string; readyAtMs: number }> = {}
  saved: SavedApplication = { complete: [], offers: [] }
  /** Stands in for the marker file at `workersMarkerPath`, which a reboot deletes. */
  hasWorkers = false
  migration: { readonly job: Job; readonly epoch: number; endMs: number } | undefined
  agent: { application: Application; inCluster: CompleteReleases; clock: Clock } | undefined
  readonly #fleet: Fleet

  constructor(node: StateNode, fleet: Fleet) {
    this.node = node
    this.name = node.name
    this.#fleet = fleet
  }

  kill(): void {
    this.agent = undefined
    this.#fleet.cluster.crash(this.node)
  }

  async start(): Promise<void> {
    const { cluster, hosts, step, completed, random } = this.#fleet
    await cluster.boot(this.node)
    const { state, members } = this.node.agent as NonNullable<StateNode['agent']>
    const clock = this.#clock()
    const inCluster = new CompleteReleases({ state, clock })
    const { complete, databases } = this.saved
    const { hasWorkers } = this
    const releaseSet = complete[0] && {
      complete: complete[0].release,
      tried: undefined,
      databases,
      hasWorkers,
    }
    this.#apply(releaseSet)
    // The deploy number that each member last announced. A failed member keeps its last tags.
    const numbers = new Map<Host, number>()
    const alive = () => hosts.filter(({ name }) => members.get(name)?.status === 'alive')
    const application = new Application(APP, this.saved, releaseSet, {
      clock,
      completeInCluster: () => inCluster.get(APP),
      setCompleteInCluster: deploy => inCluster.set(APP, deploy),
      numbersOfOthers: () => [...numbers.values()].filter(number => number > 0),
      knowsCluster: () => alive().length > 0 && !state.isBehind(),
      isReadable: () => true,
      isFenced: () => false,
      isServed: () => false,
      addsRestrictions: () => false,
      hasOldServers: () => clock.nowMs() < (this.services['web']?.readyAtMs ?? 0),
      save: async saved => {
        step(`${this.name} saves ${JSON.stringify(saved)}`)
        await sleep(clock, 5)
        if (this.faults.full > 0) throw new Error('the disk is full')
        this.saved = saved
        completed.push(...saved.complete.slice(0, 1))
        step(`${this.name} has saved ${JSON.stringify(saved)}`)
        await sleep(clock, 5)
      },
      apply: async next => {
        await sleep(clock, this.faults.slow > 0 ? random.below(SLOW_APPLY_MS_MAX) : 5)
        this.#apply(next)
      },
      announce: () => undefined,
      onComplete: () => undefined,
    })
    this.agent = { application, inCluster, clock }
    const pass = () => {
      for (const host of alive()) if (host.agent) numbers.set(host, host.saved.complete[0]?.number ?? 0)
      application.runPass().catch(() => undefined)
      clock.after(1_000, pass)
    }
    clock.after(0, pass)
  }

  /**
   * Starts a deploy job, unless one is already running on this host. It doesn't check the other hosts,
   * which simulates a failed search for their jobs.
   */
  begin(request: ReleaseRequest & { readonly number: number }): { id: string } {
    const { jobs, hosts, step, struck, problems } = this.#fleet
    const { agent } = this
    const running = jobs.find(job => job.host === this && job.lives())
    if (running !== undefined) return { id: running.record.state.id }
    const deploy = this.saved.offers.find(({ number }) => number === request.number)
    if (agent === undefined || deploy === undefined) throw new Error('that deploy is not offered here')
    const state = { id: request.id, service: APP, hosts: [], unchanged: request.hosts, missed: [] }
    const record = new DeployRecord({ ...state, user: 'ann', since: '' })
    const interrupt = new AbortController()
    const lives = () => this.agent === agent && record.state.end === undefined
    const job = { deploy, record, interrupt, host: this, lives }
    jobs.push(job)
    const ask = (node: string, endpoint: string, body: never, options: AskOptions) => {
      step(
        `${this.name} asks ${node}: ${endpoint} ${JSON.stringify(body, ['stage', 'service', 'number'])}`,
      )
      if (
        endpoint === 'GET /internal/pre-deploy' &&
        !agent.application.hasLease &&
        !struck.has('frozen')
      )
        problems.add('a lease expires while its job waits for the migration')
      const to = hosts.find(({ name }) => name === node) as Host
      return this.#ask(to, agent.clock, options, () => to.#answer(endpoint, body, job))
    }
    const members = () => [{ name: hosts[0]?.name, status: 'alive', tags: BALANCER }]
    void new ReleaseDeploy({ ...request, application: APP }, deploy, {
      node: this.name,
      hosts: { ask, members } as never,
      clock: agent.clock,
      record,
      reporter: { report: () => Promise.resolve(), stoppedBy: undefined },
      save: () => sleep(agent.clock, 5),
      interrupt: interrupt.signal,
      agentStop: new AbortController().signal,
    }).run()
    return { id: request.id }
  }

  /**
   * Sends a request. The request may be lost, arrive twice, or arrive after the sender has given up.
   */
  #ask(to: Host, clock: Clock, options: AskOptions, answer: () => Promise<unknown>) {
    const { cluster, random } = this.#fleet
    const { timeoutMs = 5_000, signal } = options
    const travel = (from: Host, target: Host, arrive: () => void) => {
      if (from === target) return arrive()
      const out = from.faults
      const into = target.faults
      if (out.cut + out.mute + into.cut + into.deaf > 0) return
      const isLossy = out.lossy + into.lossy > 0
      for (let copies = isLossy ? random.below(3) : 1; copies > 0; copies--)
        cluster.clock.after(random.below(isLossy && random.below(3) === 0 ? 40_000 : 20), arrive)
    }
    return new Promise((resolve, reject) => {
      const giveUp = () => {
        signal?.removeEventListener('abort', giveUp)
        reject(new PeerUnreachableError(`${to.name} does not answer`))
      }
      const timer = to === this ? undefined : clock.after(timeoutMs, giveUp)
      if (signal?.aborted) return giveUp()
      signal?.addEventListener('abort', giveUp)
      const reply = (settle: (value: unknown) => void) => (value: unknown) =>
        travel(to, this, () =>
          clock.after(0, () => {
            timer?.cancel()
            signal?.removeEventListener('abort', giveUp)
            settle(value)
          }),
        )
      const handle = () => void answer().then(reply(resolve), reply(reject))
      clock.after(0, () => travel(this, to, () => to.agent?.clock.after(0, handle)))
    })
  }

  async #answer(
    endpoint: string,
    request: LeaseRequest & { service: string; address: string },
    job: Job,
  ) {
    const { cluster, hosts, migrationMs, problems } = this.#fleet
    const nowMs = cluster.clock.nowMs()
    const { migration } = this
    switch (endpoint) {
      case 'POST /internal/lease': {
        const application = this.agent?.application
        const isWorking = !(await application?.handleLeaseRequest(request))
        if (request.stage === 'closed' && !isWorking) this.offered.delete(keyOf(request))
        const lease = application?.report().lease
        if (lease && !this.offered.has(keyOf(lease)))
          problems.add(`${this.name} tries a withdrawn release`)
        const [old] = this.saved.complete
        const releases = [releaseOf(request.release), old && releaseOf(old.release)] as const
        const replicasOf = (name: string) => Number(name in this.services)
        return {
          isWorking,
          services: listServiceChanges(...releases, replicasOf),
          domains: listDomainChanges(...releases),
        }
      }
      case 'GET /v1/rollout': {
        const { release = '', readyAtMs = 0 } = this.services[request.service] ?? {}
        const fails = release[0] === (request.service === 'web' ? FLAWS.noStart : FLAWS.workerCrash)
        const state = nowMs < readyAtMs ? 'running' : fails ? 'failed' : 'done'
        return { service: request.service, state, sentence: state, why: { code: state }, output: [] }
      }
      case 'GET /internal/pool-traffic': {
        const servers = serversOf(hosts, nowMs)
        const visits = servers.flatMap(({ address, flaw }) =>
          ['ann', 'bob', 'cem'].map(visitor => {
            const status = flaw === FLAWS.errors ? 500 : 200
            return { server: `web ${address}`, visitor, page: 'POST /pay', status, count: 7 }
          }),
        )
        return { servers, visits, position: nowMs }
      }
      case 'POST /internal/own-request': {
        const server = serversOf(hosts, nowMs).find(({ address }) => address === request.address)
        if (server === undefined) throw new RefusedError('that pool has no such server')
        return { status: server.flaw === FLAWS.homePage ? 500 : 200 }
      }
      case 'POST /internal/pre-deploy': {
        if (nowMs < (migration?.endMs ?? 0)) throw new RefusedError('a migration still runs')
        if (!this.saved.offers.some(({ number }) => number === job.deploy.number))
          throw new RefusedError('it is not offered here')
        // A job that is frozen or has lost contact with a host can't renew its lease on that host.
        const isWell = ({ lives, record, host }: Job) =>
          lives() && !record.state.error && !host.faults.frozen
        const isRival = ({ migration: other }: Host) =>
          other && nowMs < other.endMs && isWell(other.job)
        if (isWell(job) && hosts.some(isRival)) problems.add('two migrations run at once')
        this.migration = { job, epoch: this.node.epoch, endMs: nowMs + migrationMs }
        return { id: 'migration' }
      }
      default: {
        if (migration?.epoch !== this.node.epoch) throw new RefusedError('the agent has restarted')
        if (endpoint === 'DELETE /internal/pre-deploy')
          migration.endMs = Math.min(migration.endMs, nowMs + 500)
        return { state: nowMs < migration.endMs ? 'running' : 'done', lines: [], count: 0 }
      }
    }
  }

  #apply(releaseSet: ReleaseSet | undefined): void {
    const { cluster, problems, completed } = this.#fleet
    const own = this.saved.complete[0]?.number ?? 0
    const hasMissed = completed.some(({ number }) => number > own)
    if (this.hasWorkers && releaseSet?.hasWorkers === false && !hasMissed)
      problems.add(`${this.name} stops its workers, but has missed no deploy`)
    this.hasWorkers = releaseSet?.hasWorkers === true
    const wanted = Object.entries(
      releaseSet === undefined ? {} : computeReleaseSetSettings(releaseSet, releaseOf).services,
    )
    const services = wanted.map(([name, { command }]) => {
      const release = String(command)
      if (!this.releases.has(release)) problems.add(`${this.name} runs ${release} without an offer`)
      if (name === 'web' && release[0] === FLAWS.workerCrash)
        problems.add(`${this.name} serves ${release}, whose worker crashes`)
      const fresh = { release, readyAtMs: cluster.clock.nowMs() + START_MS }
      return [name, this.services[name]?.release === release ? this.services[name] : fresh]
    })
    this.services = Object.fromEntries(services)
  }

  /**
   * Returns a clock for the current agent. Its timers are delayed while the host is frozen, and never
   * fire once the agent has been killed.
   */
  #clock(): Clock {
    const { clock } = this.#fleet.cluster
    const { epoch } = this.node
    const after = (delayMs: number, fn: () => void) => {
      const fire = () => {
        if (this.node.epoch !== epoch) return
        if (this.faults.frozen > 0) timer = clock.after(1_000, fire)
        else fn()
      }
      let timer = clock.after(delayMs, fire)
      return { cancel: () => timer.cancel() }
    }
    return { nowMs: () => clock.nowMs(), wallMs: () => clock.wallMs(), after }
  }
}

interface AskOptions {
  readonly timeoutMs?: number
  readonly signal?: AbortSignal | undefined
}

const BALANCER = withBalancerRole({})

export function keyOf({ number, release }: DeployId): string {
  return `${number} ${release}`
}

/** Returns the servers in the load balancer's pool. */
function serversOf(hosts: readonly Host[], nowMs: number) {
  return hosts.flatMap(({ name: node, services: { web } }) => {
    if (web === undefined || nowMs < web.readyAtMs || web.release[0] === FLAWS.noStart) return []
    return {
      pool: 'web',
      node,
      address: `${node}:${web.readyAtMs}`,
      isReady: true,
      flaw: web.release[0],
    }
  })
}

export function releaseOf(id: string): Release {
  const services = { web: { command: id, pool: 'web', pre_deploy: 'migrate' }, worker: { command: id } }
  return { databases: [], settings: { services, balancer: { pools: { web: { domains: ['*'] } } } } }
}
