/**
 * Derives each host's part of a release from the release's `Origin`, the description that all hosts
 * share.
 */
import {
  recreateApplication,
  type ApplicationSpec,
  listAssetDirectories,
  type AssetsPlan,
  findDockerBuild,
  restrictOriginToHost,
  type PlacedHost,
  buildHostRelease,
  saltedHash,
  withAddresses,
  withCurrentVolumes,
} from '../../application/index.ts'
import { memoize } from '../../base/tools/index.ts'
import {
  type Deploy,
  EMPTY_RELEASE,
  type Origin,
  type Release,
  type Volume,
} from '../../replicas/applications/schema.ts'
import type { Member } from './facts.ts'
import { listDataAndBackupHosts, withBackupHosts } from './secrets.ts'
import { listHostsWithRoles, type Site } from './site.ts'

/** The release that all hosts should run. */
export interface Target {
  readonly id: string
  readonly commit?: string | undefined
  readonly subject?: string | undefined
  /** Undefined for a release without services. */
  readonly origin?: Origin
  readonly volumes: readonly Volume[]
  /**
   * True for a temporary release that only loads data for a later build. The hosts never switch to it.
   */
  readonly onlyLoads?: boolean
  readonly partOf: (host: Member) => { readonly release: Release; readonly assets: AssetsPlan[] }
}

/** A part of a release that is needed by one kind of host, and the hosts that need it. */
export interface NeededPart {
  /**
   * The name of the part: `code`, `app`, `site`, an image, a service's settings files, or secret files.
   */
  readonly part: string
  /**
   * The kind of host that the part is built for (see `describeHostKindForBuild`). Empty if the part works on every host.
   */
  readonly kind: string
  readonly hosts: readonly Member[]
}

/**
 * A host gets either the `app` part of a release or, if its only processes are static sites, the `site`
 * part. This maps each part to the other, because an earlier release may have its assets in either one.
 */
const OTHER_PART: Readonly<Record<string, string>> = { app: 'site', site: 'app' }

/**
 * Builds the target release from its origin.
 * @param omittedServices the names of the services to leave out
 */
export function buildTarget(
  site: Pick<Site, 'application' | 'members' | 'trustedMembers' | 'named' | 'history'>,
  name: string,
  { commit, subject, keepsDatabases }: Pick<Deploy, 'commit' | 'subject' | 'keepsDatabases'>,
  origin: Origin,
  volumes: Volume[],
  omittedServices: string[] = [],
): Target {
  const written = recreateApplication(origin, site.application)
  const application = withSiteAddresses(
    site,
    keepsDatabases ? withCurrentVolumes(written, volumes) : written,
    origin.ports,
  )
  const placed = listHostsWithRoles(site)
  const partOf = (host: Member) => {
    const place = findPlacedHost(host, placed)
    const treeIn = ({ trees }: Origin, part: string) =>
      trees[toTreeKey({ part, kind: describeHostKindForBuild(application, part, host) })]
    const treeOf = (part: string) => treeIn(origin, part) ?? ''
    const services = application.services.map(service =>
      omittedServices.includes(service.name) ? { ...service, hosts: [] } : service,
    )
    const hostRelease = buildHostRelease({ ...application, services }, place, placed, treeOf)
    const { balancer } = (
      omittedServices.length > 0 ? buildHostRelease(application, place, placed, treeOf) : hostRelease
    ).settings
    const withStandbyHosts = withBackupHosts({ ...application, services })
    const standbyTrees = (buildHostRelease(withStandbyHosts, place, placed, treeOf).trees ?? []).filter(
      // These are the file trees that the host stores in case it has to take over another host's
      // services. In a rollback or restore (`keepsDatabases`), only include the trees that the host
      // already has, because the earlier release may have been built for other hosts.
      tree =>
        !hostRelease.trees?.includes(tree) &&
        tree !== '' &&
        (!keepsDatabases || host.agent.trees.includes(tree)),
    )
    // A rollback or restore never sends a service's settings, which include its secrets, to a host that
    // doesn't have them yet. Only a deploy may do that, because it asks the operator before a backup
    // host changes.
    const entrusted = withBackupHosts(application).services.filter(
      service =>
        service.hosts.includes(host.destination) &&
        (!keepsDatabases || site.history.hostHasServiceSettings(host, service.name)),
    )
    const release = {
      ...hostRelease,
      ...(standbyTrees.length > 0 && { standbyTrees }),
      settings: { ...hostRelease.settings, ...(balancer && { balancer }) },
      origin: restrictOriginToHost(
        origin,
        place,
        entrusted.map(({ name: service }) => service),
      ),
      ...(volumes.length > 0 && { volumes }),
      ...(omittedServices.length > 0 && { lacks: omittedServices }),
    }
    const assets = listAssetDirectories({ ...application, services }, host.destination).map(
      ({ part, ...folder }) => {
        // Find an earlier release whose assets the new release should keep serving. It must have the
        // same salt, because `muster deploy --clean` changes the salt and must not reuse any old files.
        const earlier = site.history.releases
          .filter(past => past.isTrusted && past.origin.salt === origin.salt)
          .flatMap(
            past => treeIn(past.origin, part) ?? treeIn(past.origin, OTHER_PART[part] ?? part) ?? [],
          )
          .find(other => other !== treeOf(part) && isTreeOnAnyMember(site, other))
        return { ...folder, tree: treeOf(part), earlier }
      },
    )
    return { release, assets }
  }
  return {
    id: name + computePlacementDigest(origin, placed, volumes, listDataAndBackupHosts(application)),
    commit,
    subject,
    origin,
    volumes,
    partOf: memoize(partOf),
  }
}

/** Returns a target release that has no services and no pools. */
export function emptyTarget(): Target {
  return {
    id: EMPTY_RELEASE,
    volumes: [],
    partOf: () => ({ release: { databases: [], settings: { services: {} } }, assets: [] }),
  }
}

export function listNeededReleaseParts(
  site: Pick<Site, 'application' | 'members' | 'trustedMembers' | 'named'>,
  application: ApplicationSpec,
): NeededPart[] {
  const placed = listHostsWithRoles(site)
  const needs = new Map<string, NeededPart>()
  for (const host of site.members)
    for (const part of buildHostRelease(application, findPlacedHost(host, placed), placed, name => name)
      .trees ?? []) {
      const need = { part, kind: describeHostKindForBuild(application, part, host) }
      needs.set(toTreeKey(need), {
        ...need,
        hosts: [...(needs.get(toTreeKey(need))?.hosts ?? []), host],
      })
    }
  return [...needs.values()]
}

export function toTreeKey({ part, kind }: Pick<NeededPart, 'part' | 'kind'>): string {
  return `${part} ${kind}`.trim()
}

export function isTreeOnAnyMember(
  { members }: Pick<Site, 'members'>,
  tree: string | undefined,
): boolean {
  return members.some(({ agent }) => agent.trees.includes(tree ?? ''))
}

/**
 * Returns the application with its services' addresses filled in. An unknown address becomes an empty
 * string, and `planRelease` refuses that case.
 */
export function withSiteAddresses(
  site: Pick<Site, 'application' | 'members' | 'trustedMembers' | 'named'>,
  application: ApplicationSpec,
  ports: Origin['ports'] = {},
): ApplicationSpec {
  const placed = listHostsWithRoles(site)
  return withAddresses(
    application,
    ports,
    wanted => placed.find(({ destination }) => destination === wanted)?.ip ?? '',
  )
}

/**
 * Returns the domains of a release to which a request can be sent, which excludes wildcards such as
 * `*.example.com`.
 */
export function listNonWildcardDomains(release: Release | null | undefined): string[] {
  const pools = Object.values(release?.settings.balancer?.pools ?? {})
  return pools.flatMap(({ domains = [] }) => domains).filter(name => !name.includes('*.'))
}

/**
 * Returns a host's "kind" for one part of a release, such as `app`. Hosts of the same kind can share a
 * build of that part. A build can depend on the CPU, the system's libraries and the path at which it
 * ran. The result is empty if the part works on any host.
 */
export function describeHostKindForBuild(
  application: ApplicationSpec,
  part: string,
  { system, agent }: Member,
): string {
  if (findDockerBuild(application, part) !== undefined) return system.cpu
  const isBuilt =
    part === 'app' &&
    (application.downloads || application.services.some(({ build }) => typeof build === 'string'))
  return isBuilt ? `${system.name} on ${system.cpu} in ${agent.stateDir}` : ''
}

/**
 * Returns the suffix of a release's ID, which is a hash of where its services, volumes and load
 * balancers are placed.
 */
function computePlacementDigest(
  origin: Origin,
  placed: readonly PlacedHost[],
  volumes: readonly Volume[],
  offsiteHosts: readonly string[],
): string {
  const placement = [
    placed.map(({ ip }) => ip ?? '').sort(),
    placed.flatMap(({ ip, isNamed }) => (isNamed && ip) || []).sort(),
    origin.sections.balancer?.failover &&
      placed.flatMap(({ isBalancer, publicIps }) => (isBalancer && publicIps) || []).sort(),
    origin.services.map(({ hosts, digest }) => [hosts, digest]),
    offsiteHosts,
    origin.commit,
    Object.entries(origin.trees).sort(([a], [b]) => (a < b ? -1 : 1)),
    ...volumes,
    ...(origin.keptSecrets ? [origin.keptSecrets] : []),
  ]
  return saltedHash(origin.salt, placement).slice(0, 8)
}

function findPlacedHost({ destination }: Member, placed: readonly PlacedHost[]): PlacedHost {
  return placed.find(host => host.destination === destination) as PlacedHost
}
