/**
 * Lets the services of an application reach each other by name, from any host. This file does no I/O.
 */
import { createHash } from 'node:crypto'
import { formatAddress } from '../../base/tools/index.ts'
import { containerKeys } from '../../host/supervisor/schema.ts'
import { isContainer } from '../../replicas/applications/index.ts'
import { type ApplicationService, type ApplicationSpec, findPoolName } from './file.ts'

/**
 * The range of host ports on which containers are published. Kubernetes uses the same range for its
 * node ports.
 */
const HOST_PORTS = { first: 30_000, count: 2_768 }

/**
 * Returns the names of the environment variables that hold a service's address, such as
 * `DB_SERVICE_HOST` and `DB_SERVICE_PORT`. Kubernetes uses the same names.
 */
export function toAddressVariableNames({ name }: ApplicationService): [host: string, port: string] {
  const prefix = name.toUpperCase().replaceAll('-', '_')
  return [`${prefix}_SERVICE_HOST`, `${prefix}_SERVICE_PORT`]
}

/**
 * Returns true if a service has a single fixed address, which requires a fixed port and exactly one
 * replica. A service with a pool doesn't count, because it is reached through the load balancers.
 */
export function hasAddress(service: ApplicationService): boolean {
  const { port, scale } = service.settings
  const isSingle = service.hosts.length === 1 && scale === undefined
  return isSingle && typeof port === 'number' && findPoolName(service) === undefined
}

/**
 * Chooses a host port for each container that has a fixed address, unless its `ports` setting already
 * publishes one.
 * @param running The host ports of the active release, by service name. They are kept, because changing
 *   a port would restart a database.
 * @param taken The host ports that other applications use.
 * @returns The host ports, by service name.
 */
export function chooseHostPorts(
  application: ApplicationSpec,
  running: Readonly<Record<string, number>>,
  taken: readonly number[],
): Record<string, number> {
  const ports: Record<string, number> = {}
  const used = new Set([...taken, ...Object.values(running)])
  for (const service of application.services) {
    if (!hasAddress(service) || !isContainer(service) || findPublishedPort(service) !== undefined)
      continue
    // Start the search at a hash of the names. This makes a collision unlikely if two applications are
    // first deployed at the same time, when neither can see the other's ports.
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
 * Returns the application with its containers' ports published, and with the services' addresses added
 * to each service's environment variables. A service that runs a pulled image, such as a database, only
 * gets the addresses that its `env` refers to. Otherwise, adding a service would change the database's
 * environment and restart it.
 * @param ipOf Returns a host's IP address within the cluster.
 */
export function withAddresses(
  application: ApplicationSpec,
  ports: Readonly<Record<string, number>>,
  ipOf: (destination: string) => string,
): ApplicationSpec {
  const variables: Record<string, string> = {}
  for (const service of application.services.filter(hasAddress)) {
    const [host, port] = toAddressVariableNames(service)
    const ip = ipOf(service.hosts[0] ?? '')
    variables[host] = formatAddress({ ip, port: 0 }).replace(/:0$/, '')
    variables[port] = String(ports[service.name] ?? findPublishedPort(service) ?? service.settings.port)
  }
  const substituteAddresses = (text: string) =>
    text.replace(
      /\$\{(\w+_SERVICE_(?:HOST|PORT))\}/g,
      (whole, name: string) => variables[name] ?? whole,
    )
  const services = application.services.map(service => {
    const { env = {}, image, port, ports: written = [] } = service.settings
    const envEntries = Object.entries(env).map(([name, text]) => [
      name,
      substituteAddresses(String(text)),
    ])
    const hostPort = hasAddress(service) ? ports[service.name] : undefined
    const settings = {
      ...service.settings,
      env: { ...(image === undefined && variables), ...Object.fromEntries(envEntries) },
      ...(hostPort && { ports: [...written, `${hostPort}:${String(port)}`] }),
    }
    return { ...service, settings }
  })
  return { ...application, services }
}

/**
 * Returns the host port on which a container's `ports` setting publishes its `port` on all interfaces,
 * or undefined if there is no such TCP mapping.
 */
function findPublishedPort({ settings }: ApplicationService): number | undefined {
  const mappings = containerKeys.ports.safeParse(settings.ports).data ?? []
  return mappings.find(
    ({ inside, outside, protocol, ip }) =>
      inside === settings.port && protocol === 'tcp' && outside !== undefined && ip === undefined,
  )?.outside
}
