import { type Clock, messageOf, type ProcessIdentity, sleep } from '../../base/tools/index.ts'
import type { LoadGenerator } from '../../load/index.ts'
import type { ActResult } from './act-table.ts'
import { type Sandbox, type SandboxServer, withDeadline } from '../../sandbox/index.ts'
import type { DemoOptions } from './options.ts'

/** An act that takes longer counts as failed. */
const ACT_MS_MAX = 20_000
const POLL_MS = 10

interface Act {
  readonly name: string
  readonly kill?: boolean
  /** Performs the act, and returns the milliseconds until the traffic adjusted to the change. */
  readonly perform: (signal: AbortSignal) => Promise<number>
}

/**
 * Performs the seven acts of `muster demo --check` one after another, spread evenly over the check's
 * duration.
 */
export async function performActs(
  deps: { sandbox: Sandbox; load: LoadGenerator; clock: Clock; say: (sentence: string) => void },
  options: DemoOptions,
  signal: AbortSignal,
): Promise<ActResult[]> {
  const { clock, load, say } = deps
  const startedAtMs = clock.nowMs()
  const acts = createActs(deps, options)
  const results: ActResult[] = []
  const pauseMs = (options.seconds * 1000) / (acts.length + 1)
  for (const [i, act] of acts.entries()) {
    await sleep(clock, Math.max(0, startedAtMs + pauseMs * (i + 0.7) - clock.nowMs()), signal)
    load.beginAct(act.name)
    const result = await runAct(act, clock, signal)
    results.push(result)
    say(
      `${act.name}: ${result.problem ?? `traffic followed after ${result.followedMs?.toFixed(0)} ms`}`,
    )
  }
  await sleep(clock, Math.max(0, startedAtMs + options.seconds * 1000 - clock.nowMs()), signal)
  return results
}

async function runAct(act: Act, clock: Clock, signal: AbortSignal): Promise<ActResult> {
  const { name, kill = false } = act
  try {
    return { name, kill, followedMs: await withDeadline(clock, ACT_MS_MAX, signal, act.perform) }
  } catch (problem) {
    signal.throwIfAborted()
    return { name, kill, followedMs: undefined, problem: messageOf(problem) }
  }
}

function createActs(
  deps: { sandbox: Sandbox; load: LoadGenerator; clock: Clock },
  options: DemoOptions,
): Act[] {
  const { sandbox, load, clock } = deps
  const [first, second, third] = sandbox.servers as [SandboxServer, SandboxServer, SandboxServer]
  let fourth: SandboxServer | undefined
  const add = async (signal: AbortSignal) => {
    const startedAtMs = clock.nowMs()
    const server = await sandbox.addServer()
    fourth ??= server
    await load.waitForResponseFrom(server.name, signal)
    return clock.nowMs() - startedAtMs
  }
  const stop = (server: SandboxServer) => async (signal: AbortSignal) => {
    const [followedMs] = await Promise.all([
      measureServerStop(load, sandbox, server, signal),
      waitForAgentExit(server, signal),
    ])
    return followedMs
  }
  return [
    { name: 'add web-4', perform: add },
    { name: 'add web-5', perform: add },
    { name: `stop ${first.name}`, perform: stop(first) },
    { name: `stop ${second.name}`, perform: stop(second) },
    {
      name: `SIGKILL to the process of ${third.name}`,
      kill: true,
      perform: signal => measureWebProcessRecovery(deps, third, signal),
    },
    {
      name: "SIGKILL to web-4's agent and process",
      kill: true,
      perform: async signal => {
        if (fourth === undefined) throw new Error('it was never added')
        await runAndRecordKill(load, () => sandbox.killServer(fourth as SandboxServer))
        return load.waitUntilServerQuiet(fourth.name, {}, signal)
      },
    },
    {
      name: "SIGKILL to the balancer's agent",
      perform: signal => restartBalancer(deps, options, signal),
    },
  ]
}

/**
 * Stops a server, and measures the time until its last response. The server must have stopped
 * responding by the time its agent exits.
 */
async function measureServerStop(
  load: LoadGenerator,
  sandbox: Sandbox,
  server: SandboxServer,
  signal: AbortSignal,
): Promise<number> {
  const stopped = sandbox.stopServer(server)
  const followedMs = await load.waitUntilServerQuiet(server.name, {}, signal)
  await Promise.race([stopped, rejectOnAbort(signal)])
  return followedMs
}

async function waitForAgentExit(server: SandboxServer, signal: AbortSignal): Promise<void> {
  await Promise.race([server.agent.process.exited, rejectOnAbort(signal)])
}

function rejectOnAbort(signal: AbortSignal): Promise<never> {
  return new Promise((_, reject) => {
    const fail = () => reject(new Error('it took too long', { cause: signal.reason }))
    if (signal.aborted) fail()
    else signal.addEventListener('abort', fail, { once: true })
  })
}

/**
 * Runs `kill`, and tells the load generator when the kill begins and ends, even if it fails. POSTs that
 * are in flight during that time may have an unknown outcome.
 */
async function runAndRecordKill<T>(load: LoadGenerator, kill: () => Promise<T>): Promise<T> {
  load.recordKillStart()
  try {
    return await kill()
  } finally {
    load.recordKillEnd()
  }
}

/** Kills a server's web process, and measures the time until its replacement serves requests. */
async function measureWebProcessRecovery(
  deps: { sandbox: Sandbox; load: LoadGenerator; clock: Clock },
  server: SandboxServer,
  signal: AbortSignal,
): Promise<number> {
  const { sandbox, load, clock } = deps
  const startedAtMs = clock.nowMs()
  const killed = await runAndRecordKill(load, () => sandbox.killWeb(server))
  let now: ProcessIdentity | undefined
  do {
    await sleep(clock, POLL_MS, signal)
    now = await sandbox.findWebProcess(server)
  } while (now === undefined || now.pid === killed.pid)
  await load.waitForResponseFrom(server.name, signal)
  return clock.nowMs() - startedAtMs
}

/**
 * Kills the load balancer's agent and starts a new one, which must adopt the same HAProxy process
 * without reloading it.
 */
async function restartBalancer(
  deps: { sandbox: Sandbox; clock: Clock },
  options: DemoOptions,
  signal: AbortSignal,
): Promise<number> {
  const { sandbox, clock } = deps
  const before = (await sandbox.balancerAgent.status()).balancer?.haproxy.pid
  const startedAtMs = clock.nowMs()
  await sandbox.killBalancerAgent()
  const agent = sandbox.startBalancer(options.template)
  for (;;) {
    await sleep(clock, POLL_MS, signal)
    const status = await agent.status().catch(() => undefined) // the agent may not be responding yet
    const haproxy = status?.balancer?.haproxy
    if (status === undefined || haproxy?.pid === undefined) continue
    if (haproxy.pid !== before)
      throw new Error(`HAProxy was not adopted: its pid changed from ${before} to ${haproxy.pid}`)
    if (haproxy.reloads > 0)
      throw new Error(`HAProxy was adopted, but reloaded ${haproxy.reloads} times`)
    const knowsServers = status.members.alive > 1 // the agent has received the member list
    if (knowsServers) return clock.nowMs() - startedAtMs
  }
}
