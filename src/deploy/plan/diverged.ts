/**
 * Finds volumes that have diverged, which means that two hosts each have a copy and both copies have
 * been written to. This happens if each host received a deploy while the other was skipped. Only the
 * operator can decide which copy to keep.
 */
import type { Volume } from '../../replicas/applications/schema.ts'
import { buildVolumeConsent, type ConsentContext, isConsentGiven } from './consent.ts'
import type { Facts, Member } from './facts.ts'
import type { KnownVolume } from './known-volumes.ts'
import { listDataAndBackupHosts } from './secrets.ts'
import type { RuleResults } from './steps.ts'

/**
 * Returns the copies of each volume that has diverged. In each list, the copy that the latest deploy
 * used comes first.
 */
export function findDivergedCopies(
  members: readonly Member[],
  volumes: readonly KnownVolume[],
): KnownVolume[][] {
  const newest = Math.max(...members.map(({ agent }) => agent.volumes.deploy))
  const hasDivergedFrom = (copy: KnownVolume, current: KnownVolume) => {
    const holder = members.find(({ label }) => label === copy.host)
    const matchesCopy = ({ name, ip, generation }: Volume) =>
      name === copy.name && ip === copy.ip && generation >= copy.generation
    const holderRecord = holder?.agent.volumes.volumes.find(matchesCopy)
    // `hasFiles` defaults to true, because a host can't inspect its copy while Docker is down, and that
    // copy must still block the deploy.
    const { hasFiles = true, isLost } = holder?.agent.found[copy.name] ?? {}
    if (holderRecord === undefined || !hasFiles || isLost) return false
    if (copy.generation > current.generation) return true
    const mayBeNewer =
      holderRecord.deploy === holder?.agent.volumes.deploy || copy.generation === current.generation
    const others = members.filter(member => member !== holder && member.agent.volumes.deploy === newest)
    const balancers = others.filter(({ agent }) => agent.isBalancer)
    // Check whether the hosts that took part in the latest deploy have a record of the last deploy that
    // used this copy. If they don't, the copy was used without their knowledge, so it has diverged.
    const wasKnown = (balancers.length > 0 ? balancers : others).some(({ agent }) =>
      agent.volumes.volumes.some(entry => matchesCopy(entry) && entry.deploy >= holderRecord.deploy),
    )
    return mayBeNewer && others.length > 0 && !wasKnown
  }
  const isInLatest = (copy: KnownVolume) =>
    members
      .flatMap(({ agent }) => agent.volumes.volumes)
      .some(({ name, ip, deploy }) => name === copy.name && ip === copy.ip && deploy === newest)
  return [...Map.groupBy(volumes, ({ name }) => name).values()].flatMap(same => {
    // Several copies can be marked as current: if the latest deploy reached no load balancer, the load
    // balancers still consider an older copy current.
    const currents = same.filter(({ isCurrent }) => isCurrent)
    const [current, ...moreCurrent] = currents.length > 1 ? currents.filter(isInLatest) : currents
    if (current === undefined || moreCurrent.length > 0) return []
    const diverged = same.filter(copy => copy !== current && hasDivergedFrom(copy, current))
    return diverged.length > 0 ? [[current, ...diverged]] : []
  })
}

/**
 * Asks the operator to choose between the copies of each diverged volume.
 * @returns all volumes, with the chosen copies marked as current, or undefined if a choice is still
 *   missing
 */
export function* chooseBetweenDivergedCopies(
  site: ConsentContext & {
    readonly members: readonly Member[]
    readonly volumes: readonly KnownVolume[]
  },
  lastWrites: Facts['lastWrites'],
): RuleResults<KnownVolume[] | undefined> {
  let volumes: KnownVolume[] | undefined = [...site.volumes]
  // A copy that isn't trusted yet only becomes trusted if `muster.yaml` places data or backups on its
  // host. Otherwise a compromised host could obtain a database's secrets by claiming to have a copy.
  const entitled = listDataAndBackupHosts(site.intent.application)
  for (const copies of findDivergedCopies(site.members, site.volumes)) {
    const choices = copies.map(copy => ({
      ...buildVolumeConsent(site, 'copies-diverged', copy),
      generation: copy.generation,
      lastWriteMs: lastWrites?.[`${copy.name} ${copy.host}`],
    }))
    const chosen = copies.filter((_, index) => isConsentGiven(site, choices[index]?.token))
    const [winner] = chosen
    if (chosen.length !== 1) {
      yield { code: 'copies-diverged', volume: copies[0]?.name ?? '', choices }
      volumes = undefined
    }
    volumes = volumes?.map(each =>
      copies.includes(each)
        ? {
            ...each,
            isCurrent: each === winner,
            isTrusted: each.isTrusted || entitled.includes(each.host),
            hasDiverged: true,
          }
        : each,
    )
  }
  return volumes
}
