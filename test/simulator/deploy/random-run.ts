/**
 * Runs a deploy, injects faults at random steps, and checks the final state of the hosts. See
 * docs/internals/simulation.md.
 */
import { seededRandom } from '../../../src/base/tools/index.ts'
import { StateCluster } from '../state/cluster.ts'
import { APP, FLAWS, Host, keyOf, type Fleet } from './host.ts'
import { Laptop } from './laptop.ts'

/** The approximate number of steps per host in a deploy. A repeated request only counts once. */
const STEPS_PER_HOST = 18
const DURATIONS_MS = [300, 2_000, 10_000, 20_000, 45_000]
/** Long enough for every temporary fault to end and every lease to expire. */
const SETTLE_MS = 80_000
const LONG_MIGRATION_MS = 70_000

/** @returns a description of each rule that the run violated */
export function runDeploys(seed: number, log: (line: string) => void = () => undefined) {
  return DeployRun.start(seed, log).then(run => run.run())
}

class DeployRun {
  readonly #fleet: Fleet
  readonly #log: (line: string) => void
  readonly #steps = new Set<string>()
  readonly #laptop: Laptop
  #faultSteps: number[] = []
  #releases = 0
  /** The start time of the deploy into which faults are injected. */
  #startMs = 0
  /**
   * The hosts that a deploy may skip. One host is never skipped, because two deploys can only exclude
   * each other if they have a host in common.
   */
  readonly #skippable: readonly Host[]

  private constructor(cluster: StateCluster, random: Fleet['random'], log: (line: string) => void) {
    this.#log = line => log(`${cluster.clock.nowMs()} ms: ${line}`)
    const step = (what: string) => this.#step(what)
    const fleet: Fleet = {
      cluster,
      random,
      hosts: [],
      jobs: [],
      completed: [],
      problems: new Set(),
      struck: new Set(),
      migrationMs: 2_000,
      step,
    }
    fleet.hosts.push(...cluster.nodes.map(node => new Host(node, fleet)))
    this.#fleet = fleet
    this.#laptop = new Laptop(fleet)
    this.#skippable = fleet.hosts.toSpliced(random.below(fleet.hosts.length), 1)
  }

  static async start(seed: number, log: (line: string) => void): Promise<DeployRun> {
    const random = seededRandom(seed)
    return new DeployRun(await StateCluster.start(2 + random.below(3), random), random, log)
  }

  async run(): Promise<string[]> {
    const { hosts, random, problems, cluster } = this.#fleet
    for (const host of hosts) await host.start()
    for (let count = random.below(3); count > 0; count--) {
      // A deploy must not fail just because a host is slow.
      for (const { faults } of hosts) faults.slow = Number(random.below(3) === 0)
      await this.#expectDeploy(this.#newRelease(), hosts)
    }
    for (const { faults } of hosts) faults.slow = 0
    this.#startMs = cluster.clock.nowMs()
    this.#steps.clear()
    const first = 1 + random.below(STEPS_PER_HOST * hosts.length)
    this.#faultSteps = [
      first,
      ...Array.from({ length: random.below(6) }, () => first + random.below(10)),
    ]
    if (random.below(4) === 0) this.#fleet.migrationMs = LONG_MIGRATION_MS
    this.#deployAny(this.#laptop)
    await cluster.run(SETTLE_MS / 4)
    await this.#waitForJobs()
    this.#faultSteps = []
    await cluster.run(5_000) // a client may be about to start a job
    await this.#waitForJobs()
    await cluster.run(SETTLE_MS)
    this.#fleet.migrationMs = 2_000
    const alive = hosts.filter(({ agent }) => agent !== undefined)
    this.#check(alive)
    const repeat = this.#pick(alive)?.saved.complete[0]?.release
    const isRepeat = repeat?.[0] === FLAWS.none && random.below(2) === 0
    if (alive.length > 0) await this.#expectDeploy(isRepeat ? repeat : this.#newRelease(), alive)
    return [...problems]
  }

  async #waitForJobs(): Promise<void> {
    const { jobs, cluster } = this.#fleet
    while (jobs.some(job => job.lives()) && cluster.clock.nowMs() < this.#startMs + 10 * SETTLE_MS)
      await cluster.run(5_000)
  }

  #check(alive: readonly Host[]): void {
    const { jobs, completed, problems, struck } = this.#fleet
    const newest = Math.max(0, ...alive.map(({ saved }) => saved.complete[0]?.number ?? 0))
    for (const { name, agent, services, offered } of alive) {
      const { complete, lease, isOutdated, inCluster } = agent?.application.report() ?? { complete: [] }
      const [own] = complete
      const isBehind = (own?.number ?? 0) < newest
      if (lease !== undefined) problems.add(`${name} still has a lease`)
      if (Object.values(services).some(({ release }) => release !== own?.release))
        problems.add(`${name} runs a release that is not its complete one`)
      if (isBehind && !isOutdated) problems.add(`${name} is behind, but not outdated`)
      if (own !== undefined && !isOutdated && services['worker'] === undefined)
        problems.add(`${name} runs no worker`)
      // A forged entry in the shared state hides the real entry until the next deploy.
      if (!isBehind || struck.has('forged entry') || inCluster?.number !== newest) continue
      if (offered.has(keyOf(inCluster))) problems.add(`${name} has the offer, but has not switched`)
      if (services['worker'] !== undefined) problems.add(`${name} is outdated, but runs a worker`)
    }
    for (const { deploy, record, lives } of jobs) {
      const { end = 'agent-killed' } = record.state
      const isComplete = completed.map(keyOf).includes(keyOf(deploy))
      if (lives()) problems.add(`the job of ${deploy.release} never ends`)
      if (end !== 'agent-killed' && isComplete !== (end === 'done'))
        problems.add(`the job of ${deploy.release} says "${end}", which is not true`)
      // If no load balancer responds, the canary check can't see the errors.
      const judged = record.report(0).events.find(event => event.code === 'judged')
      // A release with a broken home page is accepted if no other release is known to do better, but
      // the job must not report that the page works.
      const isUnseen =
        (deploy.release[0] === FLAWS.errors && judged?.requests === 0) ||
        (deploy.release[0] === FLAWS.homePage &&
          judged?.domains[0]?.status !== 200 &&
          (struck.size > 0 || completed[0]?.release === deploy.release))
      if (isComplete && deploy.release[0] !== FLAWS.none && !isUnseen)
        problems.add(`the bad release ${deploy.release} is complete`)
    }
  }

  async #expectDeploy(release: string, hosts: readonly Host[]): Promise<void> {
    const { cluster, problems } = this.#fleet
    const limitMs = hosts.some(({ faults }) => faults.slow) ? 5 * SETTLE_MS : SETTLE_MS
    let outcome: string | undefined
    this.#log(`deploy of ${release} without faults`)
    void new Laptop(this.#fleet).deploy(release, hosts).then(text => (outcome = text))
    for (let ms = 0; outcome === undefined && ms < limitMs; ms += 1_000) await cluster.run(1_000)
    await cluster.run(5_000)
    const runsIt = ({ services, agent }: Host) =>
      services['web']?.release === release &&
      services['worker']?.release === release &&
      !agent?.application.report().isOutdated
    if (!['complete', 'unchanged'].includes(outcome ?? '') || !hosts.every(runsIt))
      problems.add(`a deploy without faults does not reach all hosts (${outcome})`)
  }

  /**
   * Starts a random deploy. It may have a faulty release, skip a host, be a rollback, or use the same
   * release as the latest job.
   */
  #deployAny(laptop: Laptop): void {
    const { hosts, random, jobs } = this.#fleet
    const skipped = random.below(3) === 0 ? this.#pick(this.#skippable) : undefined
    const back = random.below(6) === 0 ? hosts[0]?.saved.complete[1]?.release : undefined
    const same = random.below(6) === 0 ? jobs.at(-1)?.deploy.release : undefined
    const flaw = random.below(3) === 0 ? this.#pick(Object.values(FLAWS)) : undefined
    const release = back ?? same ?? this.#newRelease(flaw)
    this.#log(`deploy of ${release}, skips ${skipped?.name}`)
    const rest = hosts.filter(host => host !== skipped)
    void laptop.deploy(release, rest, back !== undefined).then(text => this.#log(`${release}: ${text}`))
  }

  #step(what: string): void {
    if (this.#steps.has(what)) return
    this.#steps.add(what)
    this.#log(what)
    for (const step of this.#faultSteps)
      if (step === this.#steps.size) this.#fleet.cluster.clock.after(0, () => this.#strike())
  }

  #strike(): void {
    const { cluster, hosts, random } = this.#fleet
    const host = this.#pick(hosts) as Host
    const forMs = this.#pick(DURATIONS_MS) as number
    const kill = (victim: Host, backInMs: number | undefined) => {
      if (victim.agent === undefined) return
      victim.kill()
      if (backInMs !== undefined) cluster.clock.after(backInMs, () => void victim.start())
    }
    const lasting = (fault: keyof Host['faults']) => () => {
      const change = (by: number) => {
        host.faults[fault] += by
        const sides = hosts.map(({ faults: { frozen, cut, mute, deaf } }, index) =>
          frozen + cut + mute + deaf > 0 ? index + 1 : 0,
        )
        cluster.split(node => sides[cluster.nodes.indexOf(node)] ?? 0)
      }
      change(1)
      cluster.clock.after(forMs, () => change(-1))
    }
    const faults = {
      ...Object.fromEntries(Object.keys(host.faults).map(name => [name, lasting(name as never)])),
      'SSH dies': () => (this.#laptop.hasSsh = false),
      'Ctrl-C': () => this.#laptop.ctrlC.abort(),
      'second deploy': () => this.#deployAny(new Laptop(this.#fleet)),
      'late second deploy': () =>
        cluster.clock.after(
          forMs,
          () => this.#faultSteps.length > 0 && this.#deployAny(new Laptop(this.#fleet)),
        ),
      killed: () => kill(host, forMs),
      'killed for ever': () => kill(host, undefined),
      reboot: () => {
        kill(host, forMs)
        Object.assign(host, { services: {}, hasWorkers: false, migration: undefined })
      },
      'new key': () => {
        for (const each of hosts) kill(each, random.below(2_000))
        for (const node of cluster.nodes) node.disk = undefined
      },
      'deleted entry': () =>
        void host.node.agent?.state.table('release', undefined as never).delete(APP),
      'forged entry': () => {
        const known = [...host.saved.offers, ...host.saved.complete].map(({ number }) => number)
        const number = this.#pick([
          ...known,
          Math.floor(cluster.clock.wallMs() / 1_000) + 600,
        ]) as number
        void host.agent?.inCluster.set(APP, { number, release: 'f'.repeat(12) })
      },
    }
    const [name, strike] = this.#pick(Object.entries(faults)) as [string, () => void]
    this.#log(`FAULT ${name}, ${host.name}, ${forMs} ms`)
    this.#fleet.struck.add(name)
    strike()
  }

  #newRelease(flaw = FLAWS.none): string {
    return flaw + String(++this.#releases).padStart(11, '0')
  }

  #pick<T>(items: readonly T[]): T | undefined {
    return items[this.#fleet.random.below(Math.max(1, items.length))]
  }
}
