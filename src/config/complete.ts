import { isIP } from 'node:net'
import { listElectedAddresses } from '../balancer/vip/schema.ts'
import { type Address, canonicalIp, isWildcard, messageOf } from '../base/tools/index.ts'
import { isBalancer, listPoolTags, poolTag, withBalancerRole } from '../cluster/tags/tags.ts'
import { readEnvFiles, buildReplicaSpecs, type ServiceSpec } from '../host/supervisor/index.ts'
import { parseHandler } from '../gossip/handlers/index.ts'
import type { HostAccess } from './drivers/host-access.ts'
import { readBalancerKey, readKeys, readTagsFile } from './cluster-files.ts'
import type { ProblemReporter } from './problems.ts'
import type { Settings } from './schema.ts'
import type { NodeSettings } from '../cluster/node/schema.ts'

export type CompleteBalancerSettings = NonNullable<Settings['balancer']> & {
  /** The path of HAProxy's configuration file. */
  readonly config: string
  /**
   * The key path of each setting that the operator set explicitly. It is used to report settings that
   * the HAProxy template ignores.
   */
  readonly writtenSettings?: readonly (readonly string[])[]
  /**
   * The timeouts that the operator or an application has written, such as `pools.web.timeouts.connect`.
   * They aren't fitted to the distance of the pool's servers.
   */
  readonly fixedTimeouts?: readonly string[]
}

/** The settings, completed with this host's names, addresses, keys and tags. */
export type CompleteSettings = Omit<Settings, 'services' | 'balancer' | 'cluster'> &
  NodeSettings & {
    readonly api: { readonly socket: string }
    readonly services: readonly ServiceSpec[]
    readonly balancer?: CompleteBalancerSettings | undefined
  }

/**
 * The maximum length of a Unix socket's path. Linux allows 108 bytes, but HAProxy temporarily adds a
 * suffix when it binds the socket.
 */
const SOCKET_PATH_BYTES_MAX = 96
/**
 * The length of the longest socket name in `run_dir`, such as `/haproxy-master.sock`, plus a safety
 * margin.
 */
const SOCKET_NAME_BYTES = 30

/**
 * Completes the settings with this host's name and addresses, and with the keys and tags that are
 * stored in files. The result is only valid if no problem was reported.
 */
export function completeSettings(
  settings: Settings,
  host: HostAccess,
  report: ProblemReporter,
): CompleteSettings {
  const { node, api, run_dir, state_dir, balancer } = settings
  const socket = api.socket ?? `${run_dir}/agent.sock`
  checkPathLength('api.socket', socket, SOCKET_PATH_BYTES_MAX, report)
  checkPathLength('run_dir', run_dir, SOCKET_PATH_BYTES_MAX - SOCKET_NAME_BYTES, report)
  const cluster = completeClusterSettings(settings, host, report)
  checkAcme(settings, report)
  checkVirtualIps(settings, cluster, report)
  checkPoolScales(settings, report)
  checkDashboardHost(settings, report)
  const { ip } = cluster.bind
  // Choose the IP address of a service. A container's ports are published on that address, so it may be
  // a wildcard. For a process, the address is only used to check the service, so a wildcard is replaced
  // with 127.0.0.1.
  const ipFor = ({ image }: { readonly image?: unknown }) =>
    isWildcard(ip) && image === undefined ? '127.0.0.1' : ip
  for (const handler of settings.event_handlers) checkEventHandler(handler, report)
  return {
    ...settings,
    node: {
      name: node.name ?? host.hostName(),
      isNamed: node.name !== undefined,
      tags: resolveTags(settings, host, report),
    },
    cluster,
    services: Object.entries(settings.services).flatMap(([name, service]) => {
      const files = readServiceEnvFiles(name, service, host, report)
      return buildReplicaSpecs(name, service, ipFor(service)).map(spec => ({ ...spec, ...files }))
    }),
    balancer: balancer && {
      ...balancer,
      config: balancer.config ?? `${state_dir}/haproxy.cfg`,
    },
    api: { ...api, socket },
  }
}

function readServiceEnvFiles(
  name: string,
  service: Settings['services'][string],
  host: HostAccess,
  report: ProblemReporter,
): Pick<ServiceSpec, 'envFiles'> {
  if (service.env_file === undefined) return {}
  try {
    return { envFiles: readEnvFiles(service, host) }
  } catch (error) {
    report.problem(`services.${name}.env_file`, messageOf(error))
    return {}
  }
}

function completeClusterSettings(settings: Settings, host: HostAccess, report: ProblemReporter) {
  const { cluster, state_dir } = settings
  const { join, retry_join, advertise } = cluster
  const { keys, keyring } = readKeys(settings, host, report)
  if ((cluster.retry_max ?? 0) > 0)
    report.warn('cluster.retry_max has no effect, because Muster never stops trying to join')
  const atLeast1s = (key: 'retry_interval' | 'broadcast_timeout') => {
    if (cluster[key] < 1000) report.warn(`cluster.${key} is too low; using 1s instead`)
    return Math.max(cluster[key], 1000)
  }
  const bind = resolveBindAddress(settings, host, report)
  return {
    ...cluster,
    join: [...new Set([...join, ...retry_join])],
    bind,
    rpc: cluster.rpc ?? false,
    advertise: advertise && { ip: advertise.ip, port: advertise.port || bind.port },
    keys,
    keyring,
    balancer_key: readBalancerKey(settings, keys, report),
    snapshot: cluster.snapshot ?? `${state_dir}/serf.snapshot`,
    retry_interval: atLeast1s('retry_interval'),
    broadcast_timeout: atLeast1s('broadcast_timeout'),
  }
}

/**
 * Returns the address to bind gossip to. If `cluster.interface` is set, a wildcard such as 0.0.0.0 is
 * replaced with one of that interface's addresses.
 */
function resolveBindAddress(
  { cluster: { bind, interface: name }, balancer }: Settings,
  host: HostAccess,
  report: ProblemReporter,
): Address {
  if (name === undefined) return bind
  const problem = (sentence: string) => {
    report.problem('cluster.interface', sentence)
    return bind // a placeholder, because the problem prevents the agent from starting
  }
  const addresses = host.listInterfaceAddresses(name)
  if (addresses === undefined)
    return problem(
      `there is no network interface "${name}" with an address; this host's addresses are ${host.ownAddressesText()}`,
    )
  if (!isWildcard(bind.ip)) {
    if (addresses.includes(bind.ip)) return bind
    return problem(`${name} does not have the address ${bind.ip}`)
  }
  const usable = addresses.filter(ip => !/^(fe80:|169\.254\.)/i.test(ip)) // exclude link-local addresses
  const nonVirtual = usable.filter(ip => balancer?.address.includes(ip) !== true)
  const ip = nonVirtual.find(address => isIP(address) === 4) ?? nonVirtual[0]
  return ip === undefined ? problem(`${name} has no address to bind to`) : { ip, port: bind.port }
}

function resolveTags(
  { node, cluster, balancer }: Settings,
  host: HostAccess,
  report: ProblemReporter,
): Record<string, string> {
  const { tags_file } = cluster
  if (tags_file !== undefined && Object.keys(node.tags).length > 0)
    report.problem(
      'cluster.tags_file',
      'cannot be used together with node.tags; put the tags in the tags file instead',
    )
  for (const key of listPoolTags(node.tags).map(([pool]) => poolTag(pool)))
    report.problem('node.tags', `"${key}" is reserved for services; set services.<name>.pool instead`)
  const tags = tags_file === undefined ? node.tags : readTagsFile(tags_file, host, report)
  // Other members identify load balancers by this role.
  return balancer === undefined ? tags : withBalancerRole(tags)
}

const NEEDS_ROLE =
  'needs the tag role=balancer, which load balancers use to find each other; remove node.tags.role'

function checkPoolScales({ balancer, node }: Settings, report: ProblemReporter): void {
  for (const [name, { scale }] of Object.entries(balancer?.pools ?? {}))
    if (scale !== null && !isBalancer(withBalancerRole(node.tags)))
      report.problem(`balancer.pools.${name}.scale`, NEEDS_ROLE)
}

function checkVirtualIps(
  { balancer, api, node, services, run_dir }: Settings,
  { keys, balancer_key, bind, advertise }: CompleteSettings['cluster'],
  report: ProblemReporter,
): void {
  if (balancer === undefined || listElectedAddresses(balancer).length === 0) return
  const setting = balancer.address.length > 0 ? 'balancer.address' : 'balancer.failover.hook'
  const problem = (sentence: string) => report.problem(setting, sentence)
  if (keys === undefined || balancer_key === undefined)
    problem(
      'needs cluster.encrypt and cluster.balancer_key, so that an untrusted host cannot take over the traffic. Create each key with muster keygen',
    )
  if (api.peer_port === false)
    problem('needs api.peer_port, which the load balancers use to talk to each other')
  if (!isBalancer(withBalancerRole(node.tags))) problem(NEEDS_ROLE)
  if (!/^[\w.:@/=+-]+$/.test(run_dir))
    problem('needs a run_dir that contains only letters, digits and the characters "_.:@/=+-"')
  if (Object.hasOwn(services, 'keepalived'))
    problem(
      'conflicts with services.keepalived, because Muster runs keepalived itself for a virtual IP; rename or remove that service',
    )
  for (const ip of balancer.address) {
    if (ip === bind.ip || ip === advertise?.ip)
      problem(
        `${ip} is this host's own address in the cluster; a virtual IP must be an additional address`,
      )
    for (const [name, { bind, tls }] of Object.entries(balancer.frontends))
      for (const [key, binds] of [
        ['bind', bind],
        ['tls.bind', tls?.bind ?? []],
      ] as const)
        if (binds.some(text => parseBindIp(text) === ip))
          report.problem(
            `balancer.frontends.${name}.${key}`,
            `specify only the port, such as ":80". If HAProxy listened on the virtual IP ${ip} itself, every move of that address would break all connections`,
          )
  }
}

/** Extracts the IP address from a `bind` value such as `ipv6@[fd00::50]:80 transparent`. */
function parseBindIp(bind: string): string | undefined {
  return canonicalIp(/^(?:\w+@)?\[?([\da-f.:]+)\]?:[\d-]+(?: |$)/i.exec(bind)?.[1] ?? '')
}

function checkAcme({ balancer, acme, node, state_dir }: Settings, report: ProblemReporter): void {
  for (const [name, { tls }] of Object.entries(balancer?.frontends ?? {})) {
    const setting = `balancer.frontends.${name}.tls.hosts`
    const wildcard = tls?.hosts.find(host => host.startsWith('*.'))
    if (wildcard !== undefined && acme.dns_hook === undefined)
      report.problem(
        setting,
        `${wildcard} needs acme.dns_hook, because the certificate authority validates wildcard domains through DNS`,
      )
    if ((tls?.hosts.length ?? 0) === 0) continue
    if (!isBalancer(withBalancerRole(node.tags))) report.problem(setting, NEEDS_ROLE)
    // Paths under `state_dir` appear unquoted in HAProxy's configuration, including inside `map(…)`,
    // where a comma would end the path.
    if (!/^[\w.:@/=+-]+$/.test(state_dir))
      report.problem(
        setting,
        'needs a state_dir that contains only letters, digits and the characters "_.:@/=+-"',
      )
  }
}

function checkDashboardHost(
  { balancer, dashboard: { host } }: Settings,
  report: ProblemReporter,
): void {
  // Skip custom templates, because they can contain their own `bind` lines.
  if (host === undefined || !balancer || !['slots', 'named'].includes(balancer.template)) return
  const frontends = Object.values(balancer.frontends).filter(({ mode }) => mode === 'http')
  const names = [host, host.replace(/^[^.]+/, '*')]
  const hasCertificate = frontends.some(
    ({ tls, bind }) =>
      tls?.certificates.length ||
      tls?.hosts.some(name => names.includes(name)) ||
      bind.some(line => / ssl( |$)/.test(line)),
  )
  if (!hasCertificate)
    report.problem('dashboard.host', `needs HTTPS; add ${host} to tls.hosts of a frontend`)
  if (frontends.some(({ routes }) => routes.some(route => route.host.includes(host))))
    report.problem(
      'dashboard.host',
      `${host} already has a route, but the dashboard needs its own domain`,
    )
}

function checkEventHandler(handler: string, report: ProblemReporter): void {
  try {
    parseHandler(handler)
  } catch (error) {
    report.problem('event_handlers', messageOf(error))
  }
}

function checkPathLength(
  setting: string,
  path: string,
  bytesMax: number,
  report: ProblemReporter,
): void {
  if (Buffer.byteLength(path) > bytesMax)
    report.problem(
      setting,
      `${path} is too long for Unix sockets; use a path of at most ${bytesMax} bytes`,
    )
}
