/**
 * The script of `muster demo`: the traffic rises, a host is killed, and the traffic falls. The demo
 * only prints its own actions and measurements. All other lines of its output come from the agents'
 * event logs.
 */
import { describeReplicasByHost } from '../../cluster/api/index.ts'
import {
  type Clock,
  formatCount,
  messageOf,
  type Random,
  type Scope,
  shell,
  sleep,
} from '../../base/tools/index.ts'
import { describeResult } from './act-table.ts'
import { EXIT } from '../output/exit.ts'
import { print, printMessage } from '../output/output.ts'
import {
  createSandbox,
  findFreePort,
  MUSTER,
  type Sandbox,
  type SandboxAgent,
  withDeadline,
} from '../../sandbox/index.ts'
import { listFailureReasons, type LoadGenerator, type LoadStats, startLoad } from '../../load/index.ts'
import { describeFailure } from '../prove/report.ts'
import { type HistoryKinds, Narrator } from './narrator.ts'
import { HOSTS, type Replicas, SCALE, DemoCluster } from './demo-cluster.ts'

const CALM_PER_SECOND = 20
const BUSY_PER_SECOND = 100
/** The number of replicas needed to serve `BUSY_PER_SECOND` requests per second. */
const BUSY_REPLICAS = 5
/** The traffic rises in this many steps, at one step per second. */
const RISE_STEPS = 15
/**
 * The pause between the demo's steps, which gives the user time to read the output and look at the
 * dashboard.
 */
const PAUSE_MS = 12_000
/** The timeout for each step of the demo. */
const STEP_MS_MAX = 90_000
const POLL_MS = 200
const EVENT_POLL_MS = 1000
const DASHBOARD_PORT = 7375

/**
 * Runs the demo in a sandbox. If the demo passes and standard output is a terminal, the cluster keeps
 * running until the user presses Ctrl-C.
 * @returns the exit code
 */
export async function runDemoStory(
  deps: { scope: Scope; clock: Clock; random: Random },
  signal: AbortSignal,
): Promise<number> {
  // Don't print notices about ports that are already in use. The dashboard link should be the first
  // line of output, and it includes the port anyway.
  const say = () => {}
  const sandbox = await createSandbox({ servers: HOSTS }, { ...deps, say })
  const dashboardPort = await findFreePort('the dashboard', DASHBOARD_PORT, [sandbox.ip(1)], [], say)
  const story = new Story(sandbox, new DemoCluster(sandbox, dashboardPort), deps, signal)
  if (!(await story.play())) return EXIT.failed
  if (process.stdout.isTTY) await story.keepRunning()
  return EXIT.ok
}

class Story {
  readonly #sandbox: Sandbox
  readonly #cluster: DemoCluster
  readonly #deps: { scope: Scope; clock: Clock; random: Random }
  readonly #signal: AbortSignal
  readonly #narrator = new Narrator(print)

  constructor(
    sandbox: Sandbox,
    cluster: DemoCluster,
    deps: { scope: Scope; clock: Clock; random: Random },
    signal: AbortSignal,
  ) {
    this.#sandbox = sandbox
    this.#cluster = cluster
    this.#deps = deps
    this.#signal = signal
  }

  /**
   * Runs the steps of the demo and prints the result.
   * @returns true if the demo passed
   */
  async play(): Promise<boolean> {
    const objections: string[] = []
    let load: LoadGenerator | undefined
    try {
      load = await this.#introduceAndStartLoad()
      await this.#raiseTraffic(load)
      await this.#killHost(load)
      await this.#lowerTraffic(load)
    } catch (failure) {
      this.#signal.throwIfAborted()
      objections.push(messageOf(failure))
      for (const { name } of [this.#cluster.balancer, ...this.#cluster.hosts])
        printMessage(`Log of ${name}:\n${this.#sandbox.readLogTail(name)}`)
    }
    if (load !== undefined) {
      await load.stop()
      load.reconcileWithLedgers(this.#sandbox.readExecutedRequestIds())
      const stats = load.stats()
      this.#sayResult(stats)
      objections.push(...listFailureReasons(stats))
    }
    for (const objection of objections) printMessage(`failed: ${objection}`)
    return objections.length === 0
  }

  /**
   * Keeps the cluster running until Ctrl-C, so that the user can experiment. Only GET requests are sent
   * during this time. If POST requests were in flight when the user killed a replica, the demo would
   * have to count them as lost, because it doesn't know about the kill.
   */
  async keepRunning(): Promise<void> {
    const rates = { 'keep-alive': CALM_PER_SECOND }
    const config = { url: `${this.#sandbox.site}work`, rates, echo: true, act: 'your experiments' }
    const load = this.#deps.scope.use(startLoad(config, this.#deps))
    try {
      await this.#suggestExperiments()
      this.#narrator.skipEarlierRecords()
      for (;;) {
        await sleep(this.#deps.clock, EVENT_POLL_MS, this.#signal)
        // Ignore errors, because the user may have killed an agent, and the rest of the cluster is
        // still worth watching.
        await this.#printNewEvents(['scale', 'service', 'receipt']).catch(() => {})
      }
    } catch (failure) {
      if (!this.#signal.aborted) throw failure
    }
    await load.stop()
    print('')
    this.#sayResult(load.stats())
  }

  async #suggestExperiments(): Promise<void> {
    const { host, pid } = await this.#poll('no replica is running', () => this.#cluster.findReplica())
    print(`
The demo passed. It keeps running with ${CALM_PER_SECOND} GET requests/s until you press Ctrl-C, so you can try things yourself.

  Open the dashboard, where you can drain or restart a server (the link works once):
    ${await this.#cluster.dashboardLink()}
  In another terminal, crash a replica on ${host}, and watch it restart here:
    ${shell`kill -9 ${pid}`}
  Ask the load balancer about its servers:
    ${shell`${MUSTER} status --socket ${this.#cluster.balancer.socket}`}
`)
  }

  #sayResult(stats: LoadStats): void {
    if (stats.unknown > 0) this.#say('Muster never retries a POST that may already have run.')
    this.#say(describeResult(stats))
    for (const failure of stats.failures)
      if (failure.countedAs === 'lost') printMessage(describeFailure(failure))
  }

  async #introduceAndStartLoad(): Promise<LoadGenerator> {
    const { site } = this.#sandbox
    const link = await this.#poll('the load balancer did not start', () =>
      this.#cluster.dashboardLink().catch(() => undefined),
    )
    print(`Dashboard  ${link}`)
    print(`Site       ${site}`)
    const settings = Object.entries(SCALE).map(([key, value]) => `${key}: ${value}`)
    print(
      `A load balancer and ${HOSTS} hosts are running on this machine. The service "web" has scale: { ${settings.join(', ')} }\n`,
    )
    await this.#poll('the first replicas did not start', async () => {
      const replicas = await this.#cluster.fetchReplicas()
      return replicas?.report.hosts.length === HOSTS && hasDesiredReplicasInRotation(replicas)
        ? replicas
        : undefined
    })
    this.#narrator.resetElapsedTime()
    const config = {
      url: `${site}work`,
      ratePerSecond: CALM_PER_SECOND,
      echo: true,
      act: 'calm traffic',
    }
    const load = this.#deps.scope.use(startLoad(config, this.#deps, this.#signal))
    this.#say(`Sending ${CALM_PER_SECOND} requests/s.`)
    await this.#pause(PAUSE_MS)
    await this.#sayStatus('the replicas did not settle', () => true)
    return load
  }

  async #raiseTraffic(load: LoadGenerator): Promise<void> {
    load.beginAct('rising traffic')
    this.#say(`The traffic rises to ${BUSY_PER_SECOND} requests/s.`)
    for (let step = 1; step <= RISE_STEPS; step++) {
      load.rateFactor = 1 + (BUSY_PER_SECOND / CALM_PER_SECOND - 1) * (step / RISE_STEPS)
      await this.#pause(1000)
    }
    await this.#pause(PAUSE_MS)
    await this.#sayStatus(
      'too few replicas were added',
      ({ report }) => report.desired >= BUSY_REPLICAS,
    )
  }

  async #killHost(load: LoadGenerator): Promise<void> {
    const { clock } = this.#deps
    const before = await this.#waitForReplicas('the replicas did not settle', () => true)
    const fullest = before.report.hosts.reduce((a, b) => (b.serving > a.serving ? b : a))
    const victim = this.#cluster.hosts.find(({ name }) => name === fullest.name) as SandboxAgent
    this.#say(`Killing ${victim.name}: its agent and ${formatCount(fullest.serving, 'replica')}.`)
    const killedAtMs = clock.nowMs()
    load.beginAct('the host failure')
    load.recordKillStart()
    await this.#cluster.killHost(victim).finally(() => load.recordKillEnd())
    const { inRotation } = await this.#waitForReplicas(
      `the replicas of ${victim.name} were not replaced`,
      ({ inRotation }) => !inRotation.some(address => address.startsWith(`${victim.ip}:`)),
    )
    const seconds = ((clock.nowMs() - killedAtMs) / 1000).toFixed(1)
    this.#say(`${inRotation.length} replicas are in rotation again, ${seconds} s after the kill.`)
    await this.#pause(PAUSE_MS)
  }

  async #lowerTraffic(load: LoadGenerator): Promise<void> {
    this.#say(`The traffic falls to ${CALM_PER_SECOND} requests/s.`)
    load.beginAct('falling traffic')
    load.rateFactor = 1
    await this.#sayStatus(
      'the extra replicas were not stopped',
      ({ report }) => report.desired === SCALE.min,
    )
  }

  #say(sentence: string): void {
    this.#narrator.say('demo', sentence)
  }

  /**
   * Waits for the replicas as `#waitForReplicas` does, and then prints their status as `muster status`
   * would.
   */
  async #sayStatus(failureMessage: string, condition: (replicas: Replicas) => boolean): Promise<void> {
    const { report } = await this.#waitForReplicas(failureMessage, condition)
    this.#narrator.say('status', `${report.sentence} ${describeReplicasByHost(report.hosts)}.`)
  }

  /**
   * Waits until the desired number of replicas is in rotation and `condition` returns true. In the meantime,
   * it prints new records from the agents' event logs.
   */
  #waitForReplicas(
    failureMessage: string,
    condition: (replicas: Replicas) => boolean,
  ): Promise<Replicas> {
    return this.#poll(failureMessage, async () => {
      const replicas = await this.#cluster.fetchReplicas()
      await this.#printNewEvents()
      return replicas !== undefined && hasDesiredReplicasInRotation(replicas) && condition(replicas)
        ? replicas
        : undefined
    })
  }

  async #pause(ms: number): Promise<void> {
    const { clock } = this.#deps
    const endMs = clock.nowMs() + ms
    while (clock.nowMs() < endMs) {
      await sleep(clock, Math.min(EVENT_POLL_MS, endMs - clock.nowMs()), this.#signal)
      await this.#printNewEvents()
    }
  }

  #printNewEvents(kinds: HistoryKinds = ['scale']): Promise<void> {
    return this.#narrator.printNewRecords(this.#cluster.balancer, this.#cluster.hosts, kinds)
  }

  /**
   * Calls `ask` repeatedly until it returns something other than undefined.
   * @throws an error whose message begins with `failureMessage`, if `ask` throws or `STEP_MS_MAX` passes
   */
  async #poll<T>(failureMessage: string, ask: () => Promise<T | undefined>): Promise<T> {
    const { clock } = this.#deps
    return await withDeadline(clock, STEP_MS_MAX, this.#signal, async signal => {
      for (;;) {
        const response = await ask()
        if (response !== undefined) return response
        await sleep(clock, POLL_MS, signal)
      }
    }).catch((cause: unknown) => {
      throw new Error(`${failureMessage}: ${messageOf(cause)}`, { cause })
    })
  }
}

function hasDesiredReplicasInRotation({ report, inRotation }: Replicas): boolean {
  return inRotation.length === report.desired && report.serving === report.desired
}
