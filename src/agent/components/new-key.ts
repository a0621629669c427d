/** A new cluster key is a clean start, because a thief may have had the old one (docs/guides/keys.md). */
import { join } from 'node:path'
import * as z from 'zod'
import { poll, sleep, StateFile } from '../../base/tools/index.ts'
import type { DockerProvider } from '../../balancer/providers/index.ts'
import type { Firewall } from '../../host/firewall/index.ts'
import type { Balancing } from '../balancer/balancing.ts'
import type { HostContext, NodeContext } from './context.ts'

/** The files in `state_dir` that hold what other members have said. Gossip resets its own snapshot. */
const LEARNED_FILES = ['shared-state.json', 'replicas.json']
/** The time in which the other hosts must get the new key, after the first balancer has. */
const RETURN_MS = 60_000

/** @throws the system's error if a file cannot be written or deleted */
export async function discardLearnedFiles({ config, log }: HostContext): Promise<void> {
  await pendingFileOf(config).write(true)
  for (const name of LEARNED_FILES)
    await new StateFile(join(config.state_dir, name), z.unknown()).delete()
  log.warn(
    {},
    'the cluster key changed, so the agent is discarding its saved cluster state, including drains and manually set replica counts',
  )
}

/**
 * Takes out the servers, host names and firewall entries of members that have not come back with the new
 * key. They cannot go at the start, because the honest hosts get the key one after the other.
 */
export function expelAbsentMembers(
  { config, serf, clock, scope }: NodeContext,
  {
    balancing,
    docker,
    firewall,
  }: {
    readonly balancing: Balancing | undefined
    readonly docker: DockerProvider
    readonly firewall: Firewall
  },
): void {
  const pending = pendingFileOf(config)
  scope.run(async signal => {
    if ((await pending.read().catch(() => true)) === undefined) return
    // A host that stays alone may be the only one with a wrong key. The site must go on then.
    // The balancers get the key last, and must reach the servers until then.
    const isClusterBack = async () =>
      serf.members().length > 1 && (balancing !== undefined || firewall.hasBalancerInCluster())
    await poll(isClusterBack, { pauseMs: 1_000, clock, signal })
    await sleep(clock, RETURN_MS, signal).catch(() => undefined) // the agent is stopping
    if (signal.aborted) return
    balancing?.expelAbsentMembers()
    docker.routes.forgetFormerHosts()
    await firewall.forgetAbsentMembers()
    await pending.delete().catch(() => undefined) // the next agent repeats these steps
  })
}

/** Returns the file that exists from a new key until the absent members are out. An agent may end in between. */
function pendingFileOf({ state_dir }: HostContext['config']): StateFile<boolean> {
  return new StateFile(join(state_dir, 'new-key.json'), z.boolean())
}
