/** Writes a release down without its hosts, so that a rollback can make it again for the hosts of today. Pure. */
import { createHmac } from 'node:crypto'
import type { Origin } from '../../replicas/applications/schema.ts'
import { hasAddress } from '../file/addresses.ts'
import { type ApplicationSpec, hasData, labelOf, textsIn, writableVolumesOf } from '../file/file.ts'
import { BALANCER_SECTIONS, type PlacedHost, secretsPartOf } from './release.ts'

/** Returns 32 hexadecimal digits. With the salt, nobody else can test guesses of the secrets in `value`. */
export function saltedHash(salt: string, value: unknown): string {
  return createHmac('sha256', salt).update(JSON.stringify(value)).digest('hex').slice(0, 32)
}

/** Returns the origin with the settings of all services. It has no trees yet. */
export function originOf(application: ApplicationSpec, salt: string, code: string): Origin {
  const { packages, downloads, sections, commit, secrets } = application
  const services = application.services.map(({ hosts, ...written }) => ({
    name: written.name,
    hosts:
      hosts.length === application.hosts.length && !hasData(written) ? undefined : hosts.map(labelOf),
    digest: saltedHash(salt, written),
    hasVolumes: hasData(written) || writableVolumesOf(written.settings).length > 0 || undefined,
    hasAddress: hasAddress({ ...written, hosts }) || undefined,
    variables: Object.keys(written.settings.env ?? {}),
    written,
  }))
  return {
    salt,
    code,
    commit,
    packages,
    downloads,
    trees: {},
    sections,
    services,
    secrets: [...secrets],
  }
}

/** Returns the application of an origin, on those of its hosts that today's file has. */
export function applicationFrom(
  { packages, downloads, sections, services, commit, fileSalt, trees }: Origin,
  file: ApplicationSpec,
): ApplicationSpec {
  const all = file.hosts.map(({ destination }) => destination)
  const placed = services.map(({ hosts, written }) => ({
    ...written,
    hosts: all.filter(destination => hosts?.includes(labelOf(destination)) ?? true),
  }))
  return {
    ...file,
    commit,
    packages,
    downloads,
    sections,
    services: placed,
    fileSalt,
    lacksSitePart: !('site' in trees),
  }
}

/**
 * Returns what one host keeps of an origin. It gets only the secrets that it needs.
 * @param entrusted the services that it gets in addition to those that it runs
 */
export function originFor(
  origin: Origin,
  { destination, isBalancer }: PlacedHost,
  entrusted: readonly string[] = [],
): Origin {
  const services = origin.services.map(service => {
    const runsHere = service.hosts?.includes(labelOf(destination)) ?? true
    if (runsHere || entrusted.includes(service.name)) return service
    // These say which pool it serves, and at which address other services reach it.
    const { pool, port, ports, scale } = service.written.settings
    return {
      ...service,
      written: { ...service.written, secrets: undefined, settings: { pool, port, ports, scale } },
    }
  })
  const own = { ...(isBalancer ? origin : withoutBalancerSections(origin)), services }
  const texts = textsIn([
    own.sections,
    services.map(({ written }) => [written.settings.env, written.secrets]),
  ])
  const secrets = [...new Set(origin.secrets)].filter(secret =>
    texts.some(text => text.includes(secret)),
  )
  return { ...own, secrets }
}

function withoutBalancerSections(origin: Origin): Origin {
  const sections = Object.entries(origin.sections).filter(([key]) => !BALANCER_SECTIONS.includes(key))
  // The digest of a file with a short password tells that password.
  const { [secretsPartOf('balancer')]: _, ...trees } = origin.trees
  return { ...origin, sections: Object.fromEntries(sections), trees }
}
