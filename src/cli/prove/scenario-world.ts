import type { Clock, ProcessIdentity, Random } from '../../base/tools/index.ts'
import type { LoadGenerator } from '../../load/index.ts'
import { type Sandbox, type SandboxServer, listWorkerPids } from '../../sandbox/index.ts'

/**
 * The state of a running scenario: the sandbox, the load that is sent to it, and the acts in progress.
 */
export interface ScenarioState {
  readonly sandbox: Sandbox
  readonly load: LoadGenerator
  readonly clock: Clock
  readonly random: Random
  /**
   * The servers, and possibly the load balancer, on which an act is in progress. No other act may
   * target them until that act is done.
   */
  readonly busy: Set<SandboxServer | 'balancer'>
  /** The time of each server's last crash or freeze, by name. */
  readonly fellAtMs: Map<string, number>
  /**
   * HAProxy's master process at the start of the scenario. The same process must still be running at
   * the end.
   */
  readonly haproxy: ProcessIdentity
  readonly counts: ReloadCounters
}

/** Counters for checking that HAProxy wasn't reloaded more often than the scenario requires. */
export interface ReloadCounters {
  /**
   * A number that increases with each change to the template or configuration, so that an act can
   * recognize its own change.
   */
  generation: number
  /** How often the template, or a setting that the template uses, was changed. */
  templateChanges: number
  /**
   * The number of HAProxy reloads that agents on the load balancer performed before they were replaced.
   * It starts out negative, so that the reloads from before the first act don't count toward the total.
   */
  reloadsBefore: number
}

/** Creates a scenario's initial state from its running sandbox. */
export async function createScenarioState(
  parts: Pick<ScenarioState, 'sandbox' | 'load' | 'clock' | 'random'>,
): Promise<ScenarioState> {
  // Don't count the reloads caused by the initial members.
  const reloadsBefore = -(await readAgentReloadCount(parts.sandbox))
  const counts = { generation: 0, templateChanges: 0, reloadsBefore }
  return {
    ...parts,
    busy: new Set(),
    fellAtMs: new Map(),
    haproxy: await parts.sandbox.findHaproxyProcess(),
    counts,
  }
}

/**
 * Adds the current agent's HAProxy reloads to the scenario's total. Call this before stopping the load
 * balancer's agent, because the next agent counts from zero.
 */
export async function saveReloadCount(world: ScenarioState): Promise<void> {
  world.counts.reloadsBefore += await readAgentReloadCount(world.sandbox)
}

/** Counts the HAProxy reloads since the scenario began, including those by previous agents. */
export async function countTotalReloads(world: ScenarioState): Promise<number> {
  return world.counts.reloadsBefore + (await readAgentReloadCount(world.sandbox))
}

async function readAgentReloadCount(sandbox: Sandbox): Promise<number> {
  return (await sandbox.balancerAgent.status()).balancer?.haproxy.reloads ?? 0
}

/**
 * Lists the HAProxy problems that remain at the end of a scenario: a replaced master process, leftover
 * workers, or more reloads than expected.
 */
export async function findHaproxyProblems(world: ScenarioState): Promise<string[]> {
  const flaws: string[] = []
  const { haproxy, counts } = world
  const now = await world.sandbox.findHaproxyProcess()
  if (now.pid !== haproxy.pid)
    flaws.push(`the pid of HAProxy's master process changed from ${haproxy.pid} to ${now.pid}`)
  const workers = listWorkerPids(now).length
  if (workers !== 1)
    flaws.push(`${workers} HAProxy workers are running, but there should be exactly one`)
  const reloads = await countTotalReloads(world)
  const explained = counts.templateChanges + countOtherNeededReloads(world)
  if (reloads > explained)
    flaws.push(`HAProxy was reloaded ${reloads} times, but at most ${explained} reloads were expected`)
  return flaws
}

/**
 * Counts the changes that the agent tried to apply while something else was reloading HAProxy. The old
 * HAProxy worker is stopping at that moment and rejects runtime commands, so the agent needs an extra
 * reload to apply the change. Also counts the reloads with which the agent followed an upgrade of HAProxy.
 */
function countOtherNeededReloads({ sandbox }: ScenarioState): number {
  const log = sandbox.readLogTail('balancer', 10_000)
  return log.match(/haproxy reloaded .*(?:Proxy is disabled|a different HAProxy binary)/g)?.length ?? 0
}
