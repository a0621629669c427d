import { messageOf, type ProcessIdentity, signalProcess, sleep } from '../../base/tools/index.ts'
import { get, readExecutablePath, type SandboxServer, listWorkerPids } from '../../sandbox/index.ts'
import { saveReloadCount, type ScenarioState } from './scenario-world.ts'

/**
 * One action of a scenario, such as killing a server, that is performed on the sandbox while it is
 * under load.
 */
export interface Act {
  readonly name: string
  /** The name of the agent whose log is shown if the act fails. */
  readonly log: string
  readonly target: SandboxServer | 'balancer' | undefined
  /** Performs the act. Resolves when it has taken effect. */
  readonly perform: (signal: AbortSignal) => Promise<unknown>
}

/**
 * Prepares an act, or returns undefined if the act isn't possible right now, for example because no
 * server is available for it.
 */
type PrepareAct = (world: ScenarioState) => Act | undefined

/** The minimum number of idle servers, meaning servers on which no act is in progress. */
const IDLE_SERVERS_MIN = 2
export const SERVERS_MAX = 6
const POLL_MS = 20
/**
 * The minimum time between two failures of the same server. If a server failed three times within a
 * minute, the load balancer would keep it out of rotation.
 */
const FAILURES_MS_MIN = 65_000
const FREEZE_MS_MIN = 1500
const FREEZE_MS_SPREAD = 2500
const WEIGHT_MAX = 10

export const ACTS = {
  join: world => {
    if (world.sandbox.servers.length >= SERVERS_MAX) return undefined
    const perform = async (signal: AbortSignal) => {
      const server = await world.sandbox.addServer()
      world.busy.add(server) // no other act may stop the server until it has served a request
      await waitUntilServerResponds(world, server, signal).finally(() => world.busy.delete(server))
    }
    return { name: 'join a server', log: 'balancer', target: undefined, perform }
  },
  leave: world =>
    createServerAct(world, 'leave', (server, signal) => stopServerAndWait(world, server, signal)),
  drain: world =>
    createServerAct(world, 'muster drain and --undo', async (server, signal) => {
      await waitUntil(world, signal, () => world.sandbox.drain(server))
      await waitUntil(world, signal, () => world.sandbox.undrain(server))
      await waitUntilServerResponds(world, server, signal)
    }),
  replace: world =>
    createServerAct(world, 'stop and replace', async (server, signal) => {
      await stopServerAndWait(world, server, signal)
      world.sandbox.restartServer(server)
      await waitUntilServerResponds(world, server, signal)
    }),
  'crash process': world =>
    createServerFailureAct(world, 'kill -9 the process of', async (server, signal) => {
      const killed = await runAndRecordKill(world, server, () => world.sandbox.killWeb(server))
      await waitUntil(world, signal, async () =>
        isNewProcess(await world.sandbox.findWebProcess(server), killed),
      )
      await waitUntilServerResponds(world, server, signal)
    }),
  'crash host': world =>
    createServerFailureAct(world, 'kill -9 agent and process of', async (server, signal) => {
      await runAndRecordKill(world, server, () => world.sandbox.killServer(server))
      await world.load.waitUntilServerQuiet(server.name, {}, signal)
    }),
  freeze: world =>
    createServerFailureAct(world, 'freeze', async (server, signal) => {
      await runAndRecordKill(world, server, async () => {
        const thaw = await world.sandbox.freeze(server)
        try {
          await sleep(world.clock, FREEZE_MS_MIN + world.random.float() * FREEZE_MS_SPREAD, signal)
        } finally {
          thaw()
        }
      })
      await waitUntilServerResponds(world, server, signal)
    }),
  weight: world => {
    const server = world.sandbox.servers.find(({ plain }) => plain !== undefined)
    if (server === undefined || world.busy.has(server)) return undefined
    const weight = 1 + world.random.below(WEIGHT_MAX)
    const perform = async (signal: AbortSignal) => {
      world.sandbox.changeWeight(server, weight)
      await waitUntil(world, signal, async () => (await world.sandbox.readWeight(server)) === weight)
    }
    return { name: `weight of ${server.name} ${weight}`, log: 'balancer', target: server, perform }
  },
  template: world =>
    createBalancerAct(world, 'change the template', async signal => {
      const generation = ++world.counts.generation
      world.counts.templateChanges++
      world.sandbox.writeTemplate(generation)
      signalProcess(world.sandbox.balancerAgent.process.identity, 'SIGHUP')
      await waitUntil(
        world,
        signal,
        async () => (await fetchTemplateGeneration(world)) === String(generation),
      )
    }),
  configuration: world =>
    createBalancerAct(world, 'change the configuration', async signal => {
      const ms = 5000 + ++world.counts.generation
      world.counts.templateChanges++
      const before = listWorkerPids(world.haproxy)
      world.sandbox.changeQueueTimeout(ms)
      await waitUntil(world, signal, () => {
        const isNew = listWorkerPids(world.haproxy).some(pid => !before.includes(pid))
        return Promise.resolve(
          isNew && world.sandbox.readHaproxyConfig().includes(`timeout queue ${ms}ms`),
        )
      })
    }),
  'broken template': world =>
    createBalancerAct(world, 'break the template', async signal => {
      const refusals = () =>
        world.sandbox.readLogTail('balancer', 10_000).split('failed to reload').length
      const before = refusals()
      world.sandbox.writeTemplate(world.counts.generation, '{{#if broken')
      signalProcess(world.sandbox.balancerAgent.process.identity, 'SIGHUP')
      await waitUntil(world, signal, () => Promise.resolve(refusals() > before))
      world.sandbox.writeTemplate(world.counts.generation)
    }),
  'haproxy reload': world =>
    createBalancerAct(world, 'reload HAProxy', signal => reloadHaproxy(world, signal)),
  'haproxy upgrade': world =>
    createBalancerAct(world, 'upgrade HAProxy', async signal => {
      world.sandbox.installHaproxy(readExecutablePath(world.haproxy).replace(/ \(deleted\)$/, ''))
      await reloadHaproxy(world, signal)
      await waitUntil(world, signal, () =>
        Promise.resolve(!readExecutablePath(world.haproxy).endsWith('(deleted)')),
      )
    }),
  'balancer agent killed': world =>
    createBalancerAct(world, "kill -9 the balancer's agent", async signal => {
      await saveReloadCount(world)
      await world.sandbox.killBalancerAgent()
      await startNextBalancerAgent(world, signal)
    }),
  'balancer agent handed over': world =>
    createBalancerAct(world, "hand over the balancer's agent", async signal => {
      await saveReloadCount(world)
      await world.sandbox.handOver(world.sandbox.balancerAgent)
      await startNextBalancerAgent(world, signal)
    }),
  'agent killed': world =>
    createServerAct(world, 'kill -9 the agent of', (server, signal) =>
      replaceAgent(world, server, signal, () => world.sandbox.killAgent(server)),
    ),
  'agent handed over': world =>
    createServerAct(world, 'hand over the agent of', (server, signal) =>
      replaceAgent(world, server, signal, () => world.sandbox.handOver(server.agent)),
    ),
} satisfies Record<string, PrepareAct>

export type ActKind = keyof typeof ACTS

/**
 * Creates an act that targets a randomly chosen idle server. Returns undefined if no idle server is
 * suitable, or if too few idle servers would remain.
 */
function createServerAct(
  world: ScenarioState,
  action: string,
  perform: (server: SandboxServer, signal: AbortSignal) => Promise<unknown>,
  isSuitable: (server: SandboxServer) => boolean = () => true,
): Act | undefined {
  const idle = world.sandbox.servers.filter(
    server => !world.busy.has(server) && server.plain === undefined,
  )
  const suitable = idle.filter(isSuitable)
  if (idle.length <= IDLE_SERVERS_MIN || suitable.length === 0) return undefined
  const server = suitable[world.random.below(suitable.length)] as SandboxServer
  return {
    name: `${action} ${server.name}`,
    log: server.name,
    target: server,
    perform: signal => perform(server, signal),
  }
}

/**
 * Creates an act that makes an idle server fail. Servers that failed recently aren't chosen, because
 * the load balancer would treat them as flapping.
 */
function createServerFailureAct(
  world: ScenarioState,
  action: string,
  perform: (server: SandboxServer, signal: AbortSignal) => Promise<unknown>,
): Act | undefined {
  const sinceMs = world.clock.nowMs() - FAILURES_MS_MIN
  const hasFailed = (server: SandboxServer) =>
    (world.fellAtMs.get(server.name) ?? Number.NEGATIVE_INFINITY) > sinceMs
  const act = createServerAct(world, action, perform, server => !hasFailed(server))
  if (act !== undefined) world.fellAtMs.set(act.log, world.clock.nowMs())
  return act
}

function createBalancerAct(
  world: ScenarioState,
  name: string,
  perform: (signal: AbortSignal) => Promise<unknown>,
): Act | undefined {
  return world.busy.has('balancer') ? undefined : { name, log: 'balancer', target: 'balancer', perform }
}

async function stopServerAndWait(
  world: ScenarioState,
  server: SandboxServer,
  signal: AbortSignal,
): Promise<void> {
  const stopped = world.sandbox.stopServer(server)
  await world.load.waitUntilServerQuiet(server.name, {}, signal)
  await waitForAgentExit(stopped, signal)
}

async function waitUntilServerResponds(
  world: ScenarioState,
  server: SandboxServer,
  signal: AbortSignal,
): Promise<void> {
  await world.load.waitForResponseFrom(server.name, signal)
}

/**
 * Runs `kill`, which kills or freezes a server, and tells the load generator when it begins and ends.
 * Requests that are in flight during that time then count as having an unknown outcome instead of being
 * lost. The end is reported even if `kill` throws.
 */
async function runAndRecordKill<T>(
  { load }: ScenarioState,
  server: SandboxServer,
  kill: () => Promise<T>,
): Promise<T> {
  load.recordKillStart(server.name)
  try {
    return await kill()
  } finally {
    load.recordKillEnd(server.name)
  }
}

/**
 * Starts a new agent on the load balancer, and checks that the agent adopts the running HAProxy
 * process.
 */
async function startNextBalancerAgent(world: ScenarioState, signal: AbortSignal): Promise<void> {
  const agent = world.sandbox.startBalancer()
  await waitUntil(world, signal, async () => {
    const { balancer, members } = await agent.status()
    if (balancer?.haproxy.pid === undefined) return false
    if (balancer.haproxy.pid !== world.haproxy.pid)
      throw new PermanentError(
        `HAProxy was not adopted: its pid changed from ${world.haproxy.pid} to ${balancer.haproxy.pid}`,
      )
    return members.alive > 1 // the agent has received the member list
  })
}

/**
 * Stops a server's agent by calling `stopAgent`, starts a new agent, and checks that the web server's process
 * kept running.
 */
async function replaceAgent(
  world: ScenarioState,
  server: SandboxServer,
  signal: AbortSignal,
  stopAgent: () => Promise<void>,
): Promise<void> {
  const before = await world.sandbox.findWebProcess(server)
  await stopAgent()
  world.sandbox.restartAgent(server)
  await waitUntil(world, signal, async () => {
    const { services } = await server.agent.status()
    const web = services.find(({ name }) => name === 'web')
    if (web?.state !== 'ready') return false
    if (web.pid !== before?.pid)
      throw new PermanentError(`its process ID changed from ${before?.pid} to ${web.pid}`)
    return true
  })
}

/** HAProxy ignores the signal while it is still finishing the previous act's reload. */
const SIGNAL_AGAIN_MS = 5_000

async function reloadHaproxy(world: ScenarioState, signal: AbortSignal): Promise<void> {
  const before = listWorkerPids(world.haproxy)
  let nextSignalMs = 0
  await waitUntil(world, signal, () => {
    const hasReloaded = listWorkerPids(world.haproxy).some(pid => !before.includes(pid))
    if (!hasReloaded && world.clock.nowMs() >= nextSignalMs) {
      signalProcess(world.haproxy, 'SIGUSR2')
      nextSignalMs = world.clock.nowMs() + SIGNAL_AGAIN_MS
    }
    return Promise.resolve(hasReloaded)
  })
}

async function fetchTemplateGeneration({ sandbox }: ScenarioState): Promise<unknown> {
  return (await get(sandbox.site)).headers['x-generation']
}

/** A failure that waiting longer won't fix. */
class PermanentError extends Error {}

/**
 * Polls until `condition` returns true. If `condition` throws, polling continues, unless the error is a
 * `PermanentError`.
 */
async function waitUntil(
  world: ScenarioState,
  signal: AbortSignal,
  condition: () => Promise<boolean>,
): Promise<void> {
  let lastError = ''
  for (;;) {
    try {
      if (await condition()) return
    } catch (failure) {
      if (failure instanceof PermanentError) throw failure
      lastError = messageOf(failure)
    }
    await sleep(world.clock, POLL_MS, signal).catch((cause: unknown) => {
      throw new Error(`${messageOf(cause)}${lastError && `; last error: ${lastError}`}`, { cause })
    })
  }
}

function isNewProcess(now: ProcessIdentity | undefined, before: ProcessIdentity): boolean {
  return now !== undefined && now.pid !== before.pid
}

async function waitForAgentExit(agentExit: Promise<void>, signal: AbortSignal): Promise<void> {
  signal.throwIfAborted()
  await new Promise<void>((resolve, reject) => {
    const fail = () => reject(new Error(`its agent did not exit: ${messageOf(signal.reason)}`))
    signal.addEventListener('abort', fail, { once: true })
    agentExit.then(resolve, reject).finally(() => signal.removeEventListener('abort', fail))
  })
}
