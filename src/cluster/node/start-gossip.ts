import {
  componentLog,
  type Deps,
  formatAddress,
  hasCode,
  MusterError,
  formatLocalAddresses,
  type Scope,
} from '../../base/tools/index.ts'
import { Keyring } from '../../gossip/memberlist/index.ts'
import { type Serf, type SerfConfig, startSerf } from '../../gossip/serf/index.ts'
import { logMemberEvent } from './log-members.ts'
import type { NodeSettings } from './schema.ts'
import { type ClusterAlert, toSentence } from './sentences.ts'

/**
 * The node's settings, together with `origin.whereIs`, which returns the place where a setting was
 * written, such as `muster.yaml:12:3`.
 */
type SettingsWithOrigin = NodeSettings & {
  readonly origin: { whereIs(path: string): string | undefined }
}

/** Gossip couldn't be started, because this host doesn't have the address in `cluster.bind`. */
class AddressGoneError extends MusterError {
  readonly code = 'AGENT_ADDRESS_GONE'

  constructor({ cluster, origin }: SettingsWithOrigin, cause: unknown) {
    const problem = `cluster.bind (${origin.whereIs('cluster.bind')}) is set to ${cluster.bind.ip}, but this host has ${formatLocalAddresses()}`
    const advice =
      'Correct the address, or set cluster.interface instead, so that the agent follows address changes'
    super(`${problem}. ${advice}`, { cause })
  }
}

/**
 * Starts gossip with this node's settings. Gossip stops when `scope` is disposed.
 * @throws AddressGoneError, or any error from `startSerf`
 */
export async function startNodeGossip(
  config: SettingsWithOrigin,
  { tags, resetsSnapshot }: { readonly tags: Record<string, string>; readonly resetsSnapshot: boolean },
  deps: Deps,
  scope: Scope,
  signal: AbortSignal,
): Promise<Serf> {
  for (const alert of findMissingKeyAlerts(config)) deps.log.warn({}, toSentence(alert))
  const serfConfig = { ...toSerfConfig(config, tags), resetsSnapshot }
  const starting = startSerf(serfConfig, deps, signal).catch((failure: unknown) => {
    const isGone = failure instanceof Error && hasCode(failure.cause, 'EADDRNOTAVAIL')
    throw isGone ? new AddressGoneError(config, failure) : failure
  })
  const serf = scope.use(await starting)
  const log = componentLog(deps.log, 'cluster')
  scope.defer(serf.onEvent(event => logMemberEvent(event, log)))
  return serf
}

/**
 * Returns an alert if gossip is unencrypted and reachable from other hosts, because anyone could then
 * join the cluster.
 */
export function findMissingKeyAlerts({ cluster: { keys, bind } }: NodeSettings): ClusterAlert[] {
  const isOpen = keys === undefined && !/^127\.|^::1$/.test(bind.ip)
  return isOpen ? [{ code: 'no-cluster-key', address: formatAddress(bind) }] : []
}

function toSerfConfig({ node, cluster }: NodeSettings, tags: Record<string, string>): SerfConfig {
  return {
    name: node.name,
    tags,
    bind: cluster.bind,
    profile: cluster.profile,
    compress: cluster.compress,
    protocol: cluster.protocol,
    snapshotPath: cluster.snapshot,
    rejoinAfterLeave: cluster.rejoin_after_leave,
    reconnectIntervalMs: cluster.reconnect_interval,
    reconnectTimeoutMs: cluster.reconnect_timeout,
    tombstoneTimeoutMs: cluster.tombstone_timeout,
    broadcastTimeoutMs: cluster.broadcast_timeout,
    userEventBytesMax: cluster.user_event_size_limit,
    queryBytesMax: cluster.query_size_limit,
    queryResponseBytesMax: cluster.query_response_size_limit,
    resolveConflicts: !cluster.disable_name_resolution,
    keyringPath: cluster.keyring,
    advertise: cluster.advertise,
    keyring: cluster.keys && new Keyring([...cluster.keys]),
  }
}
