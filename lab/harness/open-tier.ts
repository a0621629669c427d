import { mkdtempSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type Clock, messageOf, type Random, type Scope, sleep } from '../../src/base/tools/index.ts'
import { withDeadline } from './deadline.ts'
import { get } from './get.ts'
import { startGuard } from './leftovers.ts'
import { freePorts } from './ports.ts'
import { DemoTier, type TierTemplate } from './demo-tier.ts'

export interface TierOptions {
  readonly template: TierTemplate
  /** The number of servers at the start. */
  readonly servers: number
  /** Adds a server that only its tags announce. */
  readonly plainServer?: boolean
  /** Web servers end on SIGTERM at once, even during a request, as simple programs do. */
  readonly diesAtOnce?: boolean
  /** Runs a copy of this HAProxy program, which can be replaced. */
  readonly ownHaproxy?: string
}

interface TierDeps {
  readonly scope: Scope
  readonly clock: Clock
  readonly random: Random
  readonly say: (sentence: string) => void
}

const START_MS_MAX = 120_000
/** Unix socket paths have a limit of 108 bytes, and the agents add to this path. */
const DIRECTORY_BYTES_MAX = 40

/**
 * Starts a balancer and its servers on this machine, and waits until each server has answered a
 * request. They end with `scope`, and also if this process is killed.
 * @throws if they do not answer in time, after it has printed the logs
 */
export async function openTier(
  options: TierOptions,
  deps: TierDeps,
  signal: AbortSignal,
): Promise<DemoTier> {
  const { clock, say } = deps
  const tier = await emptyTier(options, deps)
  if (options.ownHaproxy !== undefined) tier.installHaproxy(options.ownHaproxy)
  const balancer = tier.startBalancer(options.template)
  for (let i = 0; i < options.servers; i++) await tier.addServer()
  if (options.plainServer === true) await tier.addPlainServer()
  const agents = [balancer, ...tier.servers.map(server => server.agent)]
  try {
    await withDeadline(clock, START_MS_MAX, signal, ended => allServe(tier, clock, ended))
  } catch (cause) {
    signal.throwIfAborted()
    for (const { name } of agents) say(`--- ${name}\n${tier.lastLinesOf(name)}`)
    throw new Error(`the tier did not come up within ${START_MS_MAX / 1000} s: ${messageOf(cause)}`, {
      cause,
    })
  }
  return tier
}

/** Finds free ports for a tier, and starts no agent. All that it starts later ends as with `openTier`. */
export async function emptyTier(
  options: Pick<TierOptions, 'servers' | 'diesAtOnce'>,
  { scope, clock, random, say }: TierDeps,
): Promise<DemoTier> {
  const ips = Array.from({ length: options.servers + 4 }, (_, i) => `127.0.0.${i + 1}`)
  const ports = await freePorts(ips, say)
  const directory = mkdtempSync(
    join(tmpdir().length > DIRECTORY_BYTES_MAX ? '/tmp' : tmpdir(), 'muster-demo-'),
  )
  const run = Buffer.from(random.bytes(8)).toString('hex')
  const { diesAtOnce = false } = options
  const tier = new DemoTier({ directory, run, ports, diesAtOnce }, clock)
  scope.defer(startGuard(tier.program, run, directory))
  return scope.use(tier)
}

/** Asks the site until every server has answered. Then waits for the API of the balancer's agent. */
async function allServe(tier: DemoTier, clock: Clock, signal: AbortSignal): Promise<void> {
  const missing = new Set(tier.servers.map(server => server.name))
  while (missing.size > 0) {
    const name = await get(tier.site, signal).then(
      response => response.headers['x-backend-name'],
      () => undefined, // the site does not answer yet
    )
    if (typeof name !== 'string' || !missing.delete(name)) await sleep(clock, 30, signal)
  }
  // HAProxy can serve before its agent has started. The caller's deadline ends this wait.
  while (!(await tier.balancerAgent.status().catch(() => undefined))) await sleep(clock, 30, signal)
}
