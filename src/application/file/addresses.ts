/** Lets the services of an application reach each other by name, from any host. Pure. */
import { createHash } from 'node:crypto'
import { formatAddress } from '../../base/tools/index.ts'
import { containerKeys } from '../../host/supervisor/schema.ts'
import { isContainer } from '../../replicas/applications/index.ts'
import { type ApplicationService, type ApplicationSpec, poolOf } from './file.ts'

/** The ports of hosts that lead into containers. Kubernetes has the same range for its node ports. */
const HOST_PORTS = { first: 30_000, count: 2_768 }

/** Returns the names of the variables with a service's address. Kubernetes has the same ones. */
export function addressVariablesOf({ name }: ApplicationService): [host: string, port: string] {
  const prefix = name.toUpperCase().replaceAll('-', '_')
  return [`${prefix}_SERVICE_HOST`, `${prefix}_SERVICE_PORT`]
}

/** True if a service has one address: it has a port, and one instance. The balancers lead to those with a pool. */
export function hasAddress(service: ApplicationService): boolean {
  const { port, scale } = service.settings
  const isSingle = service.hosts.length === 1 && scale === undefined
  return isSingle && typeof port === 'number' && poolOf(service) === undefined
}

/**
 * Chooses a port of its host for each container with an address, unless its `ports` name one.
 * @param running the ports of the active release. They stay, because a change would restart a database
 * @param taken the ports of the other applications
 */
export function hostPortsFor(
  application: ApplicationSpec,
  running: Readonly<Record<string, number>>,
  taken: readonly number[],
): Record<string, number> {
  const ports: Record<string, number> = {}
  const used = new Set([...taken, ...Object.values(running)])
  for (const service of application.services) {
    if (!hasAddress(service) || !isContainer(service) || ownPortOf(service) !== undefined) continue
    // Two first deploys at the same time do not know of each other.
    const start = createHash('sha256').update(`${application.name} ${service.name}`).digest()
    const candidates = Array.from(
      { length: HOST_PORTS.count },
      (_, step) => HOST_PORTS.first + ((start.readUInt32BE() + step) % HOST_PORTS.count),
    )
    const port = running[service.name] ?? candidates.find(each => !used.has(each))
    if (port === undefined)
      throw new Error(`there is no free port left for ${service.name} on its host`)
    ports[service.name] = port
    used.add(port)
  }
  return ports
}

/**
 * Publishes the ports, and puts the addresses into the variables of the services. A pulled image gets only those
 * that its `env` uses, so a new service restarts no database.
 * @param ipOf returns the address of a host in the cluster
 */
export function withAddresses(
  application: ApplicationSpec,
  ports: Readonly<Record<string, number>>,
  ipOf: (destination: string) => string,
): ApplicationSpec {
  const variables: Record<string, string> = {}
  for (const service of application.services.filter(hasAddress)) {
    const [host, port] = addressVariablesOf(service)
    const ip = ipOf(service.hosts[0] ?? '')
    variables[host] = formatAddress({ ip, port: 0 }).replace(/:0$/, '')
    variables[port] = String(ports[service.name] ?? ownPortOf(service) ?? service.settings.port)
  }
  const replaced = (text: string) =>
    text.replace(
      /\$\{(\w+_SERVICE_(?:HOST|PORT))\}/g,
      (whole, name: string) => variables[name] ?? whole,
    )
  const services = application.services.map(service => {
    const { env = {}, image, port, ports: written = [] } = service.settings
    const own = Object.entries(env).map(([name, text]) => [name, replaced(String(text))])
    const outside = hasAddress(service) ? ports[service.name] : undefined
    const settings = {
      ...service.settings,
      env: { ...(image === undefined && variables), ...Object.fromEntries(own) },
      ...(outside && { ports: [...written, `${outside}:${String(port)}`] }),
    }
    return { ...service, settings }
  })
  return { ...application, services }
}

/** Returns the port of the host that a container's `ports` give to its `port`. */
function ownPortOf({ settings }: ApplicationService): number | undefined {
  const mappings = containerKeys.ports.safeParse(settings.ports).data ?? []
  return mappings.find(
    ({ inside, outside, protocol, ip }) =>
      inside === settings.port && protocol === 'tcp' && outside !== undefined && ip === undefined,
  )?.outside
}
