/** Decides which hosts keep copies of other hosts' backups, and plans each host's backup settings. */
import { isDeepStrictEqual } from 'node:util'
import { type ApplicationSpec, toHostLabel, saltedHash } from '../../application/index.ts'
import { isSameVolume, listVolumeUses } from '../../replicas/applications/index.ts'
import type { Volume } from '../../replicas/applications/schema.ts'
import { INTERVAL_MS, isBackedUp } from '../../replicas/backups/index.ts'
import type { BackupSettings, Location } from '../../replicas/backups/schema.ts'
import { isConsentGiven, computeConsentToken } from './consent.ts'
import { type HostFacts, labelsOf, type Member } from './facts.ts'
import { listDataHosts, listHostsWithOffsiteCredentials } from './secrets.ts'
import type { Site } from './site.ts'
import type { RuleResults } from './steps.ts'
import { chooseCopyHost, planWrittenFilesBackup } from './written-backups.ts'
import { findDatabaseInNextRelease } from './find-transfers.ts'

/**
 * Yields the steps that update each host's backup settings, and the related findings.
 * @param volumes the volumes of the next release. The existing volumes are backed up too, because that
 *   release may fail.
 */
export function* planBackups(
  site: Pick<Site, 'intent' | 'facts' | 'application' | 'members' | 'history' | 'volumes'>,
  volumes: readonly Volume[],
): RuleResults {
  const { members, application } = site
  const { interval, exclude, include } = application.backup
  const holders = [...volumes, ...site.volumes].filter(({ name }) =>
    isBackedUp(name, application.backup),
  )
  const dataHosts = [...new Set(holders.map(({ host }) => host))]
  const copyHosts = new Map(
    members.map(member => [member, chooseCopyHost(application, dataHosts, member.label)]),
  )
  const copyKeys = new Map(
    members.map(member => [member, resolveCopyKey(site, member, copyHosts.get(member))]),
  )
  for (const member of members) {
    const { label: host, agent } = member
    const { settings: before } = agent.backups
    const copyHost = copyHosts.get(member)
    const mayUpload = listHostsWithOffsiteCredentials(application).includes(host)
    const hadData = site.volumes.some(known => known.host === host)
    if (hadData && listDataHosts(application).includes(host))
      yield* checkBackupHost(site, member, copyHost)
    const mapSources = (
      old: Readonly<Record<string, string>> | undefined,
      valueOf: (source: Member) => string | undefined,
    ) =>
      Object.fromEntries([
        // Keep copying the backups of hosts that this deploy doesn't reach, such as a skipped or lost
        // host.
        ...Object.entries(old ?? {}).filter(([ip]) => members.every(other => other.agent.ip !== ip)),
        ...members
          .filter(source => copyHosts.get(source) === host)
          .map(source => [source.agent.ip, valueOf(source)]),
      ])
    const sourceKeys = mapSources(before?.sourceKeys, source => copyKeys.get(source))
    const settings: BackupSettings = JSON.parse(
      JSON.stringify({
        password: resolveBackupPassword(site, member),
        interval,
        exclude,
        include,
        // A host that should no longer upload backups, for example because its data is moving to
        // another host, keeps its old offsite credentials until the deploy has succeeded.
        offsite: mayUpload ? getOffsiteLocation(application) : before?.offsite,
        copyHost,
        copyKey: copyKeys.get(member),
        sources: mapSources(before?.sources, source => resolveBackupPassword(site, source)),
        sourceKeys: Object.values(sourceKeys).some(Boolean) ? sourceKeys : undefined,
        written: planWrittenFilesBackup(application, dataHosts, host),
      }),
    )
    for (const volume of volumes.filter(each => each.host === host))
      yield* reportVolumeBackup(site, member, volume, settings)
    if (!mayUpload && settings.offsite)
      yield { kind: 'revoke', host, input: { ...settings, offsite: undefined } }
    if ((!before && !runsOwnCode(application)) || isDeepStrictEqual(settings, before)) continue
    const checks =
      (dataHosts.includes(host) || (mayUpload && dataHosts.length === 0)) &&
      settings.offsite !== undefined &&
      !isDeepStrictEqual(settings.offsite, before?.offsite)
    if (
      checks &&
      members.every(
        each => each.agent.backups.settings?.offsite?.password !== settings.offsite?.password,
      )
    )
      yield { code: 'keep-backup-password' }
    const input = mayUpload
      ? { settings }
      : { settings: { ...settings, offsite: undefined }, keepsOffsite: true }
    yield { kind: 'backups', host, checks, input }
  }
}

export function listMissingBackupPackages(
  { system }: HostFacts,
  application: ApplicationSpec,
): string[] {
  const isMissing = (name: string) => ![...system.programs, ...application.packages].includes(name)
  return runsOwnCode(application) ? ['restic', 'sqlite3'].filter(isMissing) : []
}

/** Returns false for an application that can't write any files, such as a static site. */
function runsOwnCode({ services }: ApplicationSpec): boolean {
  return services.some(service => !service.static)
}

export function getOffsiteLocation({
  backup: { repository, password = '', env },
}: ApplicationSpec): Location | undefined {
  return repository === undefined ? undefined : { repository, password, env }
}

export function listBackedUpVolumes({ services, backup }: ApplicationSpec): string[] {
  return listVolumeUses(services).flatMap(({ name }) => (isBackedUp(name, backup) ? name : []))
}

/**
 * Chooses the host that lists the snapshots in `backup.repository`. Returns undefined if the plan
 * doesn't need that list, or if no host is able to read it yet.
 */
export function chooseHostToListOffsiteSnapshots({
  intent,
  application,
  members,
  volumes,
}: Pick<Site, 'intent' | 'application' | 'members' | 'volumes'>): string | undefined {
  // A restore doesn't send credentials, so choose a host that already has them.
  if (intent.kind === 'restore')
    return members.find(
      ({ label, agent }) =>
        agent.backups.settings?.offsite &&
        (agent.isBalancer || listHostsWithOffsiteCredentials(application).includes(label)),
    )?.label
  if (intent.kind !== 'deploy' || intent.unset.length > 0 || !getOffsiteLocation(application))
    return undefined
  const inFile = application.hosts.map(({ destination }) => toHostLabel(destination))
  // If all hosts are new, the bucket may have files that their predecessors wrote outside the volumes.
  const isNeeded =
    members.every(({ agent }) => agent.application.complete.length === 0) ||
    listBackedUpVolumes(application).some(
      name =>
        !volumes.some(known => known.name === name && known.isCurrent && inFile.includes(known.host)),
    )
  const able = members.filter(({ system }) => system.programs.includes('restic'))
  return isNeeded
    ? listHostsWithOffsiteCredentials(application).find(host => labelsOf(able).includes(host))
    : undefined
}

function* reportVolumeBackup(
  site: Pick<Site, 'application' | 'members' | 'volumes'>,
  { agent }: Member,
  volume: Volume,
  settings: BackupSettings,
): RuleResults {
  const { volumes, members } = site
  const { name, host: on } = volume
  const { settings: before } = agent.backups
  const isNew = !volumes.some(known => known.isCurrent && isSameVolume(known, volume))
  const method = findDatabaseInNextRelease(site, volume)?.engine ?? 'files'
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
      intervalMs: settings.interval ?? INTERVAL_MS,
      copyHost: members.find(({ label }) => label === settings.copyHost)?.label,
      isOffsite: settings.offsite !== undefined,
    }
}

/**
 * Asks for confirmation before a host's backup host changes. A backup host can read the data and
 * receives the secrets of its services, so reordering `hosts` must not change it silently.
 */
function* checkBackupHost(
  site: Pick<Site, 'intent' | 'application' | 'history'>,
  { label, agent }: Member,
  to: string | undefined,
): RuleResults {
  const from = agent.backups.settings?.copyHost
  const isInFile = site.application.hosts.some(({ destination }) => toHostLabel(destination) === from)
  if (from === undefined || to === undefined || from === to || !isInFile) return
  const token = computeConsentToken(site, 'backup-host-changes', label, to)
  if (!isConsentGiven(site, token)) yield { code: 'backup-host-changes', on: label, from, to, token }
}

function resolveBackupPassword({ facts }: Pick<Site, 'facts'>, { label, agent }: Member): string {
  return agent.backups.password ?? saltedHash(facts.fresh.backupSeed, label)
}

/**
 * Returns the key that a host shares with its backup host. The key lasts only as long as the same backup host
 * still has it. A new key is derived from the labels of both hosts and a random seed that no host receives,
 * so a former backup host can't compute it.
 */
function resolveCopyKey(
  { facts, members }: Pick<Site, 'facts' | 'members'>,
  { label, agent }: Member,
  copyHost: string | undefined,
): string | undefined {
  if (copyHost === undefined) return undefined
  const { copyHost: formerHost, copyKey } = agent.backups.settings ?? {}
  const holder = members.find(each => each.label === copyHost)
  const heldKey = holder?.agent.backups.settings?.sourceKeys?.[agent.ip]
  // A backup host that this deploy doesn't reach couldn't receive a new key, and would stop copying.
  const isKept = holder === undefined || (copyKey !== undefined && copyKey === heldKey)
  return formerHost === copyHost && isKept
    ? copyKey
    : saltedHash(facts.fresh.backupSeed, [label, copyHost])
}
