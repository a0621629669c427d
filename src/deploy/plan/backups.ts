/** Says which host gets a copy of which host's backups, and gives each host its settings for that. */
import { isDeepStrictEqual } from 'node:util'
import { type ApplicationSpec, labelOf, saltedHash } from '../../application/index.ts'
import { isSameVolume, usesOf } from '../../replicas/applications/index.ts'
import type { Volume } from '../../replicas/applications/schema.ts'
import { intervalOf, isBackedUp } from '../../replicas/backups/index.ts'
import type { BackupSettings, Location } from '../../replicas/backups/schema.ts'
import type { HostFacts, Member } from './facts.ts'
import type { Site } from './site.ts'
import type { Findings } from './steps.ts'
import { nextServerOf } from './transfers.ts'

/** @param volumes those of the next release. The former ones count, too, because that release may fail */
export function* planBackups(site: Site, volumes: readonly Volume[]): Findings {
  const { members, application, intent } = site
  const { interval, exclude, include } = application.backup
  const holders = [...volumes, ...site.volumes].filter(({ name }) =>
    isBackedUp(name, application.backup),
  )
  const sources = members.filter(({ label }) => holders.some(({ host }) => host === label))
  for (const member of members) {
    const { label: host, agent } = member
    const { settings: before } = agent.backups
    const isSource = sources.includes(member)
    const pulled = [
      // A host that is skipped, or lost, keeps its place.
      ...Object.entries(before?.sources ?? {}).filter(([ip]) =>
        members.every(other => other.agent.ip !== ip),
      ),
      ...sources
        .filter(source => copyHostOf(site, source) === host)
        .map(source => [source.agent.ip, passwordOf(site, source)]),
    ]
    const settings: BackupSettings = JSON.parse(
      JSON.stringify({
        password: passwordOf(site, member),
        interval,
        exclude,
        include,
        ...(isSource && { offsite: offsiteOf(application), copyHost: copyHostOf(site, member) }),
        sources: Object.fromEntries(pulled),
      }),
    )
    for (const volume of volumes.filter(each => each.host === host))
      yield* announce(site, member, volume, settings)
    if ((!before && !isSource && pulled.length === 0) || isDeepStrictEqual(settings, before)) continue
    const checks =
      settings.offsite !== undefined && !isDeepStrictEqual(settings.offsite, before?.offsite)
    if (
      checks &&
      members.every(
        each => each.agent.backups.settings?.offsite?.password !== settings.offsite?.password,
      )
    )
      yield { code: 'keep-backup-password' }
    // A place that is down must not stop a restore from another one.
    yield {
      kind: 'backups',
      host,
      checks: checks && !('restore' in intent && intent.restore),
      input: settings,
    }
  }
}

export function backupPackagesFor({ system }: HostFacts, application: ApplicationSpec): string[] {
  const isMissing = (name: string) => ![...system.programs, ...application.packages].includes(name)
  return backedUpVolumesOf(application).length > 0 ? ['restic', 'sqlite3'].filter(isMissing) : []
}

export function offsiteOf({
  backup: { repository, password = '', env },
}: ApplicationSpec): Location | undefined {
  return repository === undefined ? undefined : { repository, password, env }
}

export function backedUpVolumesOf({ services, backup }: ApplicationSpec): string[] {
  return usesOf(services).flatMap(({ name }) => (isBackedUp(name, backup) ? name : []))
}

/** Returns the host that lists the snapshots in `backup.repository`, if the plan needs them, and a host can do that yet. */
export function hostToListOffsite({ intent, application, members, volumes }: Site): string | undefined {
  const isNeeded =
    intent.kind === 'deploy' &&
    intent.unset.length === 0 &&
    (intent.restore ||
      backedUpVolumesOf(application).some(name => volumes.every(known => known.name !== name)))
  const host = members.find(
    ({ agent, system }) => agent.isBalancer && system.programs.includes('restic'),
  )
  return isNeeded && offsiteOf(application) ? host?.label : undefined
}

function* announce(site: Site, { agent }: Member, volume: Volume, settings: BackupSettings): Findings {
  const { volumes, members } = site
  const { name, host: on } = volume
  const { settings: before } = agent.backups
  const isNew = !volumes.some(known => known.isCurrent && isSameVolume(known, volume))
  const method = nextServerOf(site, volume)?.engine ?? 'files'
  if (!isBackedUp(name, settings)) {
    if (isNew && !settings.exclude.includes(name))
      yield { code: 'path-without-backup', volume: name, on }
  } else if (isNew || !before || !isBackedUp(name, before) || before.copyHost !== settings.copyHost)
    yield {
      code: 'first-backup',
      volume: name,
      on,
      method,
      bytes: agent.found[name]?.bytes,
      intervalMs: intervalOf(method, settings),
      copyHost: members.find(({ label }) => label === settings.copyHost)?.label,
      isOffsite: settings.offsite !== undefined,
    }
}

/** A host with a copy can read the data, so a balancer comes first. The choice stays while that host is in the file. */
function copyHostOf({ members, application }: Site, { label, agent }: Member): string | undefined {
  const others = application.hosts
    .map(({ destination }) => labelOf(destination))
    .filter(other => other !== label)
  const byRole = members.toSorted((a, b) => Number(b.agent.isBalancer) - Number(a.agent.isBalancer))
  return [agent.backups.settings?.copyHost, ...byRole.map(each => each.label), ...others].find(
    each => each && others.includes(each),
  )
}

function passwordOf({ facts }: Site, { label, agent }: Member): string {
  return agent.backups.password ?? saltedHash(facts.fresh.backupSeed, label)
}
