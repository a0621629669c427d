/**
 * After the cluster key changes, the agent discards what it learned from other members, because an
 * attacker may have had the old key (docs/guides/keys.md).
 */
import { join } from 'node:path'
import * as z from 'zod'
import { poll, sleep, StateFile } from '../../base/tools/index.ts'
import type { DockerProvider } from '../../balancer/providers/index.ts'
import type { Firewall } from '../../host/firewall/index.ts'
import type { BalancerWiring } from '../balancer/balancer-wiring.ts'
import type { HostContext, NodeContext } from './context.ts'

/**
 * The files in `state_dir` that store information from other members. Serf's snapshot file isn't
 * listed, because gossip resets it separately.
 */
const LEARNED_FILES = ['shared-state.json', 'replicas.json']
/**
 * How long the other hosts have to rejoin with the new key, once the first load balancer is using it.
 */
const REJOIN_TIMEOUT_MS = 60_000

/**
 * Deletes the state that was learned from other members, and records that absent members still have to
 * be expelled.
 * @throws the file system's error if a file can't be written or deleted.
 */
export async function discardSavedClusterState({ config, log }: HostContext): Promise<void> {
  await keyChangeMarker(config).write(true)
  for (const name of LEARNED_FILES)
    await new StateFile(join(config.state_dir, name), z.unknown()).delete()
  log.warn(
    {},
    'the cluster key changed, so the agent is discarding its saved cluster state, including drains and manually set replica counts',
  )
}

/**
 * After a key change, removes the servers, domains and firewall entries of members that haven't
 * rejoined with the new key. They can't be removed at startup, because the legitimate hosts receive the
 * new key one at a time.
 */
export function removeAbsentMembers(
  { config, serf, clock, scope }: NodeContext,
  {
    balancing,
    docker,
    firewall,
  }: {
    readonly balancing: BalancerWiring | undefined
    readonly docker: DockerProvider
    readonly firewall: Firewall
  },
): void {
  const pending = keyChangeMarker(config)
  scope.run(async signal => {
    if ((await pending.read().catch(() => true)) === undefined) return
    // Don't remove absent members until this host has rejoined a cluster that includes a load balancer.
    // A host that is still alone may be the only one with the wrong key, so removing the other members
    // would break the site. Also, load balancers are the last to get the new key, and the firewall must
    // keep letting them reach the servers in the meantime.
    const isClusterBack = async () =>
      serf.members().length > 1 && (balancing !== undefined || firewall.hasBalancerInCluster())
    await poll(isClusterBack, { pauseMs: 1_000, clock, signal })
    await sleep(clock, REJOIN_TIMEOUT_MS, signal).catch(() => undefined) // rejects if the agent is stopping
    if (signal.aborted) return
    balancing?.removeServersOfAbsentMembers()
    docker.routes.forgetFormerHosts()
    await firewall.forgetAbsentMembers()
    await pending.delete().catch(() => undefined) // if this fails, the next agent repeats the steps above
  })
}

/**
 * Returns a marker file. It is created when the cluster key changes, and deleted once the members that
 * didn't rejoin with the new key have been removed. It is on disk because the agent may restart in
 * between.
 */
function keyChangeMarker({ state_dir }: HostContext['config']): StateFile<boolean> {
  return new StateFile(join(state_dir, 'new-key.json'), z.boolean())
}
