/**
 * Records a release's origin: a description of the release from which a rollback can recreate it for
 * the application's current hosts. This file does no I/O.
 */
import { createHmac } from 'node:crypto'
import { isContainer, toStoredService } from '../../replicas/applications/index.ts'
import type { DeclaredService, Origin } from '../../replicas/applications/schema.ts'
import { hasAddress } from '../file/addresses.ts'
import {
  type ApplicationSpec,
  hasData,
  toHostLabel,
  collectStrings,
  listWritableVolumes,
} from '../file/file.ts'
import { BALANCER_SECTIONS, type PlacedHost, chooseReleasePartForSecrets } from './release.ts'

/**
 * Hashes a value to 32 hexadecimal digits. Anyone who doesn't know the salt can't use the hash to test
 * guesses of the secrets in `value`.
 */
export function saltedHash(salt: string, value: unknown): string {
  return createHmac('sha256', salt).update(JSON.stringify(value)).digest('hex').slice(0, 32)
}

/** Returns the digest by which one host's copy of a service's settings is checked against another's. */
export function hashService(salt: string, service: DeclaredService): string {
  return saltedHash(salt, toStoredService(service))
}

/**
 * Creates a release's origin, with the settings of all its services. The `trees` field is still empty.
 */
export function createReleaseOrigin(application: ApplicationSpec, salt: string, code: string): Origin {
  const { packages, downloads, sections, commit, secrets } = application
  const services = application.services.map(({ hosts, ...written }) => ({
    name: written.name,
    hosts:
      hosts.length === application.hosts.length && !hasData(written)
        ? undefined
        : hosts.map(toHostLabel),
    digest: hashService(salt, written),
    hasVolumes: hasData(written) || listWritableVolumes(written.settings).length > 0 || undefined,
    hasAddress: hasAddress({ ...written, hosts }) || undefined,
    variables: Object.keys(written.settings.env ?? {}),
    written,
  }))
  return {
    salt,
    code,
    commit,
    isIsolated: true,
    packages,
    downloads,
    trees: {},
    sections,
    services,
    secrets: [...secrets],
  }
}

/**
 * Recreates an application from a release's origin, for the hosts that are in the current
 * `muster.yaml`.
 */
export function recreateApplication(
  { packages, downloads, sections, services, commit, fileSalt, trees, isIsolated }: Origin,
  current: ApplicationSpec,
): ApplicationSpec {
  const all = current.hosts.map(({ destination }) => destination)
  const placed = services.map(({ hosts, written }) => ({
    ...written,
    hosts: all.filter(destination => hosts?.includes(toHostLabel(destination)) ?? true),
  }))
  return {
    ...current,
    commit,
    packages,
    downloads,
    sections,
    services: placed,
    fileSalt,
    lacksIsolation: !isIsolated,
    lacksSitePart: !('site' in trees),
  }
}

/**
 * Returns an earlier release that is isolated if the current one is. A release from before the isolation
 * declares no exceptions, so it gets those of the current one.
 */
export function withCurrentIsolation(earlier: Origin, current: Origin): Origin {
  if (earlier.isIsolated || !current.isIsolated) return earlier
  const services = earlier.services.map(service => {
    const now = current.services.find(({ name }) => name === service.name)?.written.settings
    const { shared_with = [], host_paths, cloud_metadata } = now ?? {}
    const settings = {
      ...service.written.settings,
      shared_with,
      ...(host_paths && !isContainer(service.written) && { host_paths }),
      ...(cloud_metadata && { cloud_metadata }),
    }
    const written = { ...service.written, settings }
    return { ...service, written, digest: hashService(earlier.salt, written) }
  })
  return { ...earlier, services, isIsolated: true }
}

/**
 * Reduces `origin`, the description from which a rollback recreates a release, to what one host should
 * store. This way, the host only gets the secrets that it needs.
 * @param entrusted The names of services whose full settings the host gets even though it doesn't run
 *   them.
 */
export function restrictOriginToHost(
  origin: Origin,
  { destination, isBalancer }: Pick<PlacedHost, 'destination' | 'isBalancer'>,
  entrusted: readonly string[] = [],
): Origin {
  const services = origin.services.map(service => {
    const runsHere = service.hosts?.includes(toHostLabel(destination)) ?? true
    if (runsHere || entrusted.includes(service.name)) return service
    // For a service that runs elsewhere, keep only the settings that determine its pool and the address
    // at which other services reach it.
    const { pool, port, ports, scale, shared_with } = service.written.settings
    return {
      ...service,
      written: {
        ...service.written,
        secrets: undefined,
        settings: { pool, port, ports, scale, shared_with },
      },
    }
  })
  const restricted = { ...(isBalancer ? origin : withoutBalancerSections(origin)), services }
  const texts = collectStrings([
    restricted.sections,
    services.map(({ written }) => [written.settings.env, written.secrets]),
  ])
  const secrets = [...new Set(origin.secrets)].filter(secret =>
    texts.some(text => text.includes(secret)),
  )
  return { ...restricted, secrets }
}

export function withoutBalancerSections(origin: Origin): Origin {
  const sections = Object.entries(origin.sections).filter(([key]) => !BALANCER_SECTIONS.includes(key))
  // Also remove the digest of the load balancer's secret files, because a short password could be
  // guessed from it.
  const { [chooseReleasePartForSecrets('balancer')]: _, ...trees } = origin.trees
  return { ...origin, sections: Object.fromEntries(sections), trees }
}
