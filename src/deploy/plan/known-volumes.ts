/** Joins what the hosts remember of an application's volumes. */
import { type ApplicationSpec, labelOf } from '../../application/index.ts'
import { groupBy } from '../../base/tools/index.ts'
import type { Volume } from '../../replicas/applications/schema.ts'
import type { Member } from './facts.ts'

/** Its `host` is the label in today's file. */
export interface KnownVolume extends Volume {
  /** True if it has the newest data: the last deploy with services has used it. */
  readonly isCurrent: boolean
  /** False if only a plain host says so. That host could want the secrets of the volume's services. */
  readonly isTrusted: boolean
  /** True for each of the copies between which the operator has just chosen. */
  readonly hasDiverged?: boolean
}

/** The newest word of a balancer counts. A plain host can add a volume, but hide none. */
export function knownVolumesOf(members: readonly Member[], { hosts }: ApplicationSpec): KnownVolume[] {
  const balancers = members.filter(({ agent }) => agent.isBalancer && agent.volumes.deploy > 0)
  const witnesses = balancers.length > 0 ? balancers : members
  const newest = Math.max(...witnesses.map(({ agent }) => agent.volumes.deploy))
  const all = members.flatMap(({ agent }) =>
    agent.volumes.volumes.map(volume => ({ ...volume, isTrusted: agent.isBalancer })),
  )
  const labelFor = ({ name, host, ip }: Volume) => {
    const named = members.find(({ label }) => label === host)
    // The name leads to another machine now, which has a copy of its own.
    const isOther = all.some(other => other.name === name && named && other.ip === named.agent.ip)
    const isSkipped = !named && hosts.some(({ destination }) => labelOf(destination) === host)
    return (
      (!isSkipped && members.find(({ agent }) => agent.ip === ip)?.label) || (isOther && ip) || host
    )
  }
  // A host that is cut off during a swap undoes it, although the others have recorded it.
  const hasUndone = (volume: Volume) => {
    const own = members.find(({ label }) => label === labelFor(volume))?.agent.volumes.volumes
    return own?.every(({ name, filledBy }) => name !== volume.name || filledBy !== volume.filledBy)
  }
  const known = all
    .sort((a, b) => b.deploy - a.deploy)
    .map(({ deploy, ...volume }) => ({
      ...volume,
      host: labelFor(volume),
      filledBy: hasUndone(volume) ? undefined : volume.filledBy,
      isCurrent: deploy >= newest,
    }))
  return [...groupBy(known, ({ name, host }) => `${name} ${host}`).values()].flatMap(
    same => same.find(({ isTrusted, isCurrent }) => isTrusted && isCurrent) ?? same.slice(0, 1),
  )
}
