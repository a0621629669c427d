import type { Clock, ProcessIdentity, Random } from '../../base/tools/index.ts'
import type { Load } from '../../load/index.ts'
import { type Sandbox, type SandboxServer, workersOf } from '../../sandbox/index.ts'

/** A sandbox under load, and the state of the acts on it. */
export interface World {
  readonly sandbox: Sandbox
  readonly load: Load
  readonly clock: Clock
  readonly random: Random
  /**
   * Servers with an act in progress. The next act on the same server, or on the balancer, waits.
   */
  readonly busy: Set<SandboxServer | 'balancer'>
  /** The time of each server's last crash or freeze, by name. */
  readonly fellAtMs: Map<string, number>
  /** HAProxy's master at the start. It must be the same at the end. */
  readonly haproxy: ProcessIdentity
  readonly counts: Counts
}

/** The counts that explain HAProxy's reloads. */
export interface Counts {
  /** The number of the active template or configuration. */
  generation: number
  /** Changes of the template, or of settings that it contains. */
  templateChanges: number
  /** Reloads by the balancer's earlier agents, without those before the first act. */
  reloadsBefore: number
}

/** Reads the first state of a scenario from its running sandbox. */
export async function newWorld(
  parts: Pick<World, 'sandbox' | 'load' | 'clock' | 'random'>,
): Promise<World> {
  const reloadsBefore = -(await reloadsNow(parts.sandbox)) // reloads for the first members do not count
  const counts = { generation: 0, templateChanges: 0, reloadsBefore }
  return {
    ...parts,
    busy: new Set(),
    fellAtMs: new Map(),
    haproxy: await parts.sandbox.haproxy(),
    counts,
  }
}

/** Adds the agent's reloads to the count before the agent ends. */
export async function keepReloads(world: World): Promise<void> {
  world.counts.reloadsBefore += await reloadsNow(world.sandbox)
}

/** Counts HAProxy's reloads since the scenario began, also those of earlier agents. */
export async function reloadsOf(world: World): Promise<number> {
  return world.counts.reloadsBefore + (await reloadsNow(world.sandbox))
}

async function reloadsNow(sandbox: Sandbox): Promise<number> {
  return (await sandbox.balancerAgent.status()).balancer?.haproxy.reloads ?? 0
}

/**
 * Lists the problems at the end: another HAProxy master, old workers, or unexplained reloads.
 */
export async function flawsOf(world: World): Promise<string[]> {
  const flaws: string[] = []
  const { haproxy, counts } = world
  const now = await world.sandbox.haproxy()
  if (now.pid !== haproxy.pid)
    flaws.push(`the pid of HAProxy's master process changed from ${haproxy.pid} to ${now.pid}`)
  const workers = workersOf(now).length
  if (workers !== 1)
    flaws.push(`${workers} HAProxy workers are running, but there should be exactly one`)
  const reloads = await reloadsOf(world)
  const explained = counts.templateChanges + collisionsOf(world)
  if (reloads > explained)
    flaws.push(`HAProxy was reloaded ${reloads} times, but at most ${explained} reloads were expected`)
  return flaws
}

/**
 * Counts the changes that have met a reload by somebody else. The stopping worker refuses their commands, so
 * the agent applies them by a reload of its own.
 */
function collisionsOf({ sandbox }: World): number {
  const log = sandbox.lastLinesOf('balancer', 10_000)
  return log.match(/haproxy reloaded .*Proxy is disabled/g)?.length ?? 0
}
