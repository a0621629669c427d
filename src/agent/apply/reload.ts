import type { AgentConfig } from '../../config/index.ts'
import type { RaisedAlert } from '../../operator/diagnostics/index.ts'

type Tags = Readonly<Record<string, string>>

/**
 * Returns this node's tags after a reload has changed the configured tags from `before` to `next`. All
 * other tags are kept, such as those that were set with `muster tags`.
 */
export function mergeReloadedTags(ownTags: Tags, before: Tags, next: Tags): Record<string, string> {
  const tags = { ...ownTags }
  for (const key of new Set([...Object.keys(before), ...Object.keys(next)])) {
    const value = next[key]
    if (before[key] === value) continue
    if (value === undefined) delete tags[key]
    else tags[key] = value
  }
  return tags
}

/**
 * Returns `newTags` with the `role` tag taken from `currentTags`. The role must not change yet, because
 * a load balancer is only added or removed when the agent restarts. A drain queries every member with
 * `role=balancer`, so only running load balancers may have that role.
 */
export function withCurrentRole(newTags: Tags, currentTags: Tags): Record<string, string> {
  const { role: _, ...others } = newTags
  return currentTags['role'] === undefined ? others : { ...others, role: currentTags['role'] }
}

/** Returns the keys of the changed settings that only take effect after the agent restarts. */
export function listSettingsNeedingRestart(running: AgentConfig, next: AgentConfig): string[] {
  // Compare `node.name` only if it is set explicitly, because its default is the hostname.
  const values: readonly (readonly [string, unknown, unknown])[] = [
    ['node.name', running.node.isNamed && running.node.name, next.node.isNamed && next.node.name],
    // Ignore the cluster keys, because a running agent can change them without a restart. `listKeyChangeAlerts`
    // warns if the next agent would start with different keys.
    ['cluster', { ...running.cluster, keys: 0 }, { ...next.cluster, keys: 0 }],
    ['balancer', running.balancer === undefined, next.balancer === undefined],
    ['balancer.haproxy', running.balancer?.haproxy, next.balancer?.haproxy],
    ['balancer.config', running.balancer?.config, next.balancer?.config],
    ['docker', running.docker, next.docker],
    ['api', running.api, next.api],
    ['dashboard', running.dashboard, next.dashboard],
    ['state_dir', running.state_dir, next.state_dir],
    ['run_dir', running.run_dir, next.run_dir],
    ['event_log', running.event_log, next.event_log],
    ['log.format', running.log.format, next.log.format],
    ['log.syslog', findSyslogFacility(running), findSyslogFacility(next)],
  ]
  return values.filter(([, a, b]) => JSON.stringify(a) !== JSON.stringify(b)).map(([key]) => key)
}

/**
 * Returns an alert if a restart would change the cluster key or the balancer key, because the
 * configuration files contain a different key from the one that the running agent uses.
 * @param clusterKey The primary key that currently encrypts gossip.
 */
export function listKeyChangeAlerts(
  running: AgentConfig,
  clusterKey: Uint8Array | undefined,
  { cluster: next }: AgentConfig,
): RaisedAlert[] {
  const isSame = (a: Uint8Array | undefined, b: Uint8Array | undefined) => a?.join() === b?.join()
  if (!isSame(clusterKey, next.keys?.[0])) return [{ code: 'next-cluster-key' }]
  const isSameBalancerKey = isSame(running.cluster.balancer_key, next.balancer_key)
  return isSameBalancerKey ? [] : [{ code: 'next-balancer-key' }]
}

function findSyslogFacility({ log }: AgentConfig): string | undefined {
  return log.syslog ? log.syslog_facility : undefined
}
