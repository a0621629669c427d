/** Converts the releases of formats 0 and 1, which stored settings as the user wrote them. */
import { createHash } from 'node:crypto'
import * as z from 'zod'
import { toShortName } from '../../cluster/tags/tags.ts'
import { DATA_DIR, formatMount, parseMount } from '../../host/volumes/index.ts'
import { BUILT_IMAGE_REGISTRY, listRequiredMounts, type StoredRelease } from '../applications/index.ts'
import {
  type DeclaredService,
  Id,
  Release,
  type ReleasedService,
  releaseNameOf,
  SavedApplication,
  type Sections,
} from '../applications/schema.ts'

/** Format 0 ran each database in `upgraded` from the release of a deploy that had failed. */
export const OldSavedApplication = SavedApplication.extend({
  upgraded: z.record(z.string(), Id).optional(),
})

/**
 * Converts a release of format 0 or 1.
 * @returns undefined if `json` has neither format
 */
export function migrateRelease(application: string, json: unknown): StoredRelease | undefined {
  const old = Release.safeParse(json).data
  if (old === undefined) return undefined
  const { settings, origin, ...release } = old
  const { services, ...sections } = settings
  const hasMounts = Object.values(services).some(({ mounts }) => mounts !== undefined)
  const declared = Object.keys(services).map(name => toDeclaredService(application, name, old))
  // Format 2 named its fields after the settings of format 1.
  const stored = declared.map(service => {
    const { mounts, writable_layer: layer, ...fields } = services[service.name] ?? {}
    const required = hasMounts ? (mounts ?? []) : listRequiredMounts(service, declared)
    return [service.name, { fields, ...(required.length > 0 && { mounts: required }), layer }]
  })
  return {
    ...release,
    services: Object.fromEntries(stored),
    sections: renamePoolSettings(sections),
    ...(origin && { origin: { ...origin, sections: renamePoolSettings(origin.sections) } }),
  }
}

/**
 * Returns one release that has all the running databases, because today's state names only one.
 * Without it, a database would go back to an image that is older than its files.
 * @param releases the application's releases, by ID
 * @returns undefined if there is nothing to merge, or if one of the releases is unreadable
 */
export function mergeUpgradedDatabases(
  { databases, upgraded = {} }: z.output<typeof OldSavedApplication>,
  releases: ReadonlyMap<string, StoredRelease>,
): { id: string; release: StoredRelease } | undefined {
  const changes = Object.entries(upgraded)
  const baseId = databases ?? changes[0]?.[1]
  let release = releases.get(baseId ?? '')
  if (baseId === undefined || release === undefined || changes.length === 0) return undefined
  for (const [name, id] of changes) {
    const newer = releases.get(id)
    if (newer?.services[name] === undefined) return undefined
    release = withDatabase(release, name, newer)
  }
  const digest = createHash('sha256')
    .update(JSON.stringify([baseId, changes]))
    .digest('hex')
  return { id: releaseNameOf(baseId) + digest.slice(0, 8), release }
}

function withDatabase(release: StoredRelease, name: string, newer: StoredRelease): StoredRelease {
  const { origin, trees = [], secretFiles } = release
  const isDatabase = (service: { name: string }) => service.name === toShortName(name)
  return {
    ...release,
    trees: [...new Set([...trees, ...(newer.trees ?? [])])],
    secretFiles: { ...secretFiles, ...newer.secretFiles },
    databases: [...new Set([...release.databases, name])],
    services: {
      ...release.services,
      [name]: newer.services[name] as StoredRelease['services'][string],
    },
    ...(origin && {
      origin: {
        ...origin,
        secrets: [...new Set([...(origin.secrets ?? []), ...(newer.origin?.secrets ?? [])])],
        services: [
          ...origin.services.filter(service => !isDatabase(service)),
          ...(newer.origin?.services.filter(isDatabase) ?? []),
        ],
      },
    }),
  }
}

/**
 * Describes a released service's volumes as `muster.yaml` declares them. The lines in the release's
 * origin aren't enough, because a rollback runs a service on the volumes that are current.
 */
function toDeclaredService(
  application: string,
  name: string,
  { settings, origin, volumes = [] }: Release,
): DeclaredService {
  const service: ReleasedService = settings.services[name] ?? {}
  const shortName = toShortName(name)
  const ownFiles = new RegExp(`/apps/${application}/(trees|secrets)/`)
  const lines = (service.volumes ?? [])
    .map(parseMount)
    .filter(({ volume }) => !ownFiles.test(volume))
    .map(mount => formatMount({ ...mount, volume: mount.volume.replace(/^[^/_]+_/, '') }))
  const hasData =
    origin?.services.some(each => each.name === shortName && each.written.data !== undefined) ||
    volumes.some(each => each.name === DATA_DIR && each.users.some(user => user.service === shortName))
  const image = service.image?.startsWith(`${BUILT_IMAGE_REGISTRY}/`) ? '' : service.image
  return {
    name,
    build: undefined,
    domains: undefined,
    assets: undefined,
    data: hasData || undefined,
    settings: { ...service, image, volumes: lines },
  }
}

/** Format 0 called `client_limits` by the name `visitor_limits`. */
function renamePoolSettings(sections: Sections): Record<string, unknown> {
  const { balancer } = sections
  if (!balancer?.pools) return sections
  const rename = ([key, value]: [string, unknown]) => [
    key === 'visitor_limits' ? 'client_limits' : key,
    value,
  ]
  const pools = Object.entries(balancer.pools).map(([name, pool]) => [
    name,
    pool && Object.fromEntries(Object.entries(pool).map(rename)),
  ])
  return { ...sections, balancer: { ...balancer, pools: Object.fromEntries(pools) } }
}
