/** The rules about data: a service stays with it, and never starts without it unless the operator says so. */
import {
  type ApplicationSpec,
  findHost,
  ownNameOf,
  writableVolumesOf,
} from '../../application/index.ts'
import { fullNameOf, shortNameOf } from '../../cluster/tags/tags.ts'
import { touchedDatabases } from '../../replicas/applications/index.ts'
import { EMPTY_RELEASE, pathsOf, type Release } from '../../replicas/applications/schema.ts'
import type { Agent } from '../protocol/survey.ts'
import type { HostFacts, Intent, Member } from './facts.ts'
import { NEW_STATE_DIR } from './setup.ts'
import type { Site } from './site.ts'
import type { Findings } from './steps.ts'
import type { Target } from './targets.ts'

/**
 * Gives a host to each service with data whose `hosts` are not written. It stays where it has run. A new one joins
 * the application's other data, or takes the first host.
 */
export function* placeData({ application, history }: Site): Findings<ApplicationSpec> {
  const { floating } = application
  const destinations = application.hosts.map(({ destination }) => destination)
  const inFile = (labels: readonly string[] = []) =>
    labels.length === 1 ? findHost(destinations, labels[0] ?? '') : undefined
  const all = history.services
  const past = all.filter(({ isTrusted }) => isTrusted)
  const shared = [
    ...application.services.filter(({ name, data }) => data && !floating.includes(name)),
    ...past.filter(({ data }) => data === 'folder'),
    ...past.filter(({ data }) => data === 'volumes'),
  ]
    .map(({ hosts }) => inFile(hosts))
    .find(host => host !== undefined)
  const places = new Map<string, string[]>()
  for (const service of floating) {
    const { hosts = [], isTrusted = true } =
      (past.length > 0 ? past : all).find(({ name }) => name === service) ?? {}
    if (hosts.length > 1 || !isTrusted) yield { code: 'data-host-unclear', service, hosts, isTrusted }
    places.set(service, [inFile(hosts) ?? shared ?? (destinations[0] as string)])
  }
  const services = application.services.map(service => ({
    ...service,
    hosts: places.get(service.name) ?? service.hosts,
  }))
  return { ...application, services }
}

/** @param lacking the hosts that get the release */
export function* checkData(site: Site, target: Target, lacking: readonly Member[]): Findings {
  const { intent } = site
  for (const host of lacking) yield* checkWritten(intent, host, target.partOf(host).release)
  if (intent.kind === 'remove') return
  if (!intent.isForced) yield* checkPathsKept(site, target)
  for (const host of site.members) yield* checkVolumes(site, host, target.partOf(host).release)
  if (intent.kind === 'rollback') return
  const touched = lacking.flatMap(host => {
    const { databases, application } = host.agent
    return databases && application.complete.length > 0
      ? touchedDatabases(databases, target.partOf(host).release)
      : []
  })
  const services = [...new Set(touched.map(shortNameOf))].filter(
    name => !intent.mayRestart.includes(name),
  )
  if (services.length > 0) yield { code: 'database-restarts', services }
}

/** Returns the volumes and paths of a host that `checkVolumes` may ask about. */
export function volumesToFind({ application, history }: Site, { muster }: HostFacts): string[] {
  const past = history.releases.flatMap(release =>
    release.origin.services.map(service => history.settingsOf(release, service) ?? service.written),
  )
  const { data: folder } = pathsOf(muster?.agent?.stateDir ?? NEW_STATE_DIR, application.name)
  const all = [...application.services, ...past].flatMap(({ data, settings }) => [
    ...(data ? [folder] : []),
    ...writableVolumesOf(settings).map(name => ownNameOf(application.name, name)),
  ])
  return past.length === 0 ? [] : [...new Set(all)]
}

export function mayLeaveWritten(intent: Intent): boolean {
  return intent.kind !== 'deploy' || intent.isForced || intent.isClean
}

/** Returns the release whose data a host has. A clean start can have ended after its stop, whose release names no data. */
function dataReleaseOf({ application, releases }: Agent): Release | undefined {
  const isStop = (id: string) => id.startsWith(EMPTY_RELEASE) && id !== EMPTY_RELEASE
  return releases[application.complete.findIndex(({ release }) => !isStop(release))] ?? undefined
}

/** The next release starts without what the running one has written beside its code. */
function* checkWritten(intent: Intent, { label: host, agent }: Member, next: Release): Findings {
  const { written, releases } = agent
  if (written === undefined || releases[0]?.writableLayer === next.writableLayer) return
  const mayLeave = mayLeaveWritten(intent)
  if ('problem' in written)
    yield { code: mayLeave ? 'written-data-unknown' : 'written-data-unread', host, ...written }
  else if (written.count > 0)
    yield {
      code: written.isNeeded && !mayLeave ? 'written-data' : 'written-data-left',
      host,
      ...written,
    }
}

/** Stops a release that would begin anew where the running one has its data. */
function* checkPathsKept({ members }: Site, target: Target): Findings {
  const namesIn = ({ dataPaths }: Release) =>
    dataPaths === undefined ? [] : ['DATA_DIR', ...dataPaths.map(path => path.replace(/\/$/, ''))]
  const kept = members.flatMap(host => namesIn(target.partOf(host).release))
  const running = members.flatMap(({ agent }) => dataReleaseOf(agent) ?? []).flatMap(namesIn)
  const paths = [...new Set(running)].filter(
    name => !kept.some(other => `${name}/`.startsWith(`${other}/`)),
  )
  if (paths.length > 0) yield { code: 'data-dropped', paths }
}

/** A service that has lost its volumes would start empty, take writes, and its next backup would be empty, too. */
function* checkVolumes(
  { application, members, intent, facts }: Site,
  { label, agent }: Member,
  next: Release,
): Findings {
  const running = dataReleaseOf(agent)
  const before = members.flatMap(host => dataReleaseOf(host.agent) ?? [])
  // The processes with `data` share one folder, whatever their names are.
  const hadData = (name: string, hasFolder: boolean, isAlone: boolean) =>
    before.some(({ origin, hosts: ips = {} }) =>
      origin?.services.some(
        ({ name: former, hasVolumes, written, hosts: labels = Object.keys(ips) }) =>
          (hasFolder
            ? written.data !== undefined && typeof written.build !== 'object'
            : former === name && hasVolumes) &&
          (isAlone || labels.some(old => old === label || ips[old] === agent.ip)),
      ),
    )
  for (const { name, hosts: places, written } of next.origin?.services ?? []) {
    const fullName = fullNameOf(application.name, name)
    const settings = next.settings.services[fullName]
    if (settings === undefined || intent.mayBeEmpty.includes(name)) continue
    const hasFolder = written.data !== undefined && settings.image === undefined
    const isHere = (hasFolder ? running?.dataPaths : running?.settings.services[fullName]) !== undefined
    if (isHere || !hadData(name, hasFolder, places?.length === 1)) continue
    const volumes = hasFolder
      ? [pathsOf(agent.stateDir, application.name).data]
      : writableVolumesOf(settings)
    if (!volumes.every(volume => facts.volumes[label]?.includes(volume)))
      yield { code: 'no-data', service: name, on: label }
  }
}
