/** Merges the hosts' records of an application's volumes. */
import { type ApplicationSpec, toHostLabel } from '../../application/index.ts'
import type { Volume } from '../../replicas/applications/schema.ts'
import type { Member } from './facts.ts'

/**
 * A volume that at least one host has a record of. `host` is the host's label in the current
 * `muster.yaml`.
 */
export interface KnownVolume extends Volume {
  /**
   * True if this copy has the newest data, because it was used by the last deploy that ran any
   * services.
   */
  readonly isCurrent: boolean
  /**
   * False if no load balancer has a record of this volume. A compromised host could have made the
   * volume up in order to get the secrets of the services that use it.
   */
  readonly isTrusted: boolean
  /**
   * True if the volume's copies on several hosts have diverged, and the operator has just chosen which
   * one to keep using. It is set on all of those copies, including the chosen one.
   */
  readonly hasDiverged?: boolean
}

/**
 * Merges the members' volume records, giving precedence to the load balancers' newest records. Any
 * other host can add a volume to the result, but can't hide one.
 */
export function mergeKnownVolumes(
  members: readonly Member[],
  { hosts }: ApplicationSpec,
): KnownVolume[] {
  const balancers = members.filter(({ agent }) => agent.isBalancer && agent.volumes.deploy > 0)
  const trustedMembers = balancers.length > 0 ? balancers : members
  const newest = Math.max(...trustedMembers.map(({ agent }) => agent.volumes.deploy))
  const all = members.flatMap(({ agent }) =>
    agent.volumes.volumes.map(volume => ({ ...volume, isTrusted: agent.isBalancer })),
  )
  const resolveLabel = ({ name, host, ip }: Volume) => {
    const named = members.find(({ label }) => label === host)
    // True if the label now refers to a different machine, which has its own copy of the volume.
    const isOther = all.some(other => other.name === name && named && other.ip === named.agent.ip)
    const isSkipped = !named && hosts.some(({ destination }) => toHostLabel(destination) === host)
    return (
      (!isSkipped && members.find(({ agent }) => agent.ip === ip)?.label) || (isOther && ip) || host
    )
  }
  // Returns true if the volume's own host has undone a replacement of its contents that other hosts
  // have recorded. This happens if the host loses its connection during the replacement.
  const hasUndone = (volume: Volume) => {
    const own = members.find(({ label }) => label === resolveLabel(volume))?.agent.volumes.volumes
    return own?.every(({ name, filledBy }) => name !== volume.name || filledBy !== volume.filledBy)
  }
  const known = all
    .sort((a, b) => b.deploy - a.deploy)
    .map(({ deploy, ...volume }) => ({
      ...volume,
      host: resolveLabel(volume),
      filledBy: hasUndone(volume) ? undefined : volume.filledBy,
      isCurrent: deploy >= newest,
    }))
  return [...Map.groupBy(known, ({ name, host }) => `${name} ${host}`).values()].flatMap(
    same => same.find(({ isTrusted, isCurrent }) => isTrusted && isCurrent) ?? same.slice(0, 1),
  )
}
