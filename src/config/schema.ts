import * as z from 'zod'
import { acme } from '../balancer/acme/schema.ts'
import {
  address,
  conflict,
  duration,
  flag,
  line,
  listOf,
  mapOf,
  path,
  port,
  section,
  settings,
  text,
} from '../base/tools/schema.ts'
import { firewall } from '../host/firewall/schema.ts'
import { ship } from '../host/logs/schema.ts'
import { service } from '../host/supervisor/schema.ts'
import { balancer } from './balancer.ts'
import { cluster } from '../cluster/node/schema.ts'
import { providers } from '../balancer/providers/schema.ts'

/** The syslog facilities that Serf accepts, in the order of RFC 5424, section 6.2.1. */
const FACILITIES = [
  ...'KERN USER MAIL DAEMON AUTH SYSLOG LPR NEWS UUCP CRON AUTHPRIV FTP'.split(' '),
  ...'LOCAL0 LOCAL1 LOCAL2 LOCAL3 LOCAL4 LOCAL5 LOCAL6 LOCAL7'.split(' '),
]

/**
 * Returns the number that RFC 5424 assigns to a syslog facility. This is the facility's index in
 * `FACILITIES`, except that LOCAL0 to LOCAL7 are numbered 16 to 23, because the list omits the
 * facilities 12 to 15.
 */
export function facilityNumber(facility: string): number {
  return facility.startsWith('LOCAL') ? 16 + Number(facility.slice(-1)) : FACILITIES.indexOf(facility)
}

const LEVEL_RULE = 'must be trace, debug, info, warn or error'

const services = mapOf(service).transform((all, context) => {
  const problem = (path: string[], message: string) => context.issues.push(conflict(path, message))
  const nameByPort = new Map<string, string>()
  for (const [name, settings] of Object.entries(all)) {
    if (name === 'haproxy')
      problem([name], 'this name is reserved for the HAProxy process that "balancer" runs')
    if (name === 'access') problem([name], 'this name is reserved for the access log of "balancer"')
    const isContainer = settings.image !== undefined
    const own = { ip: undefined, outside: settings.port, protocol: 'tcp' }
    const open = (settings.public_ports ?? [])
      .filter(({ port, protocol }) => port !== own.outside || protocol !== 'tcp')
      .map(({ port, protocol }) => ({ ip: undefined, outside: port, protocol }))
    for (const { ip = '', outside, protocol } of isContainer
      ? (settings.ports ?? [])
      : [own, ...open]) {
      if (typeof outside !== 'number') continue
      const key = `${ip} ${outside} ${protocol}`
      const other = nameByPort.get(key)
      if (other !== undefined)
        problem(
          [name, isContainer ? 'ports' : 'port'],
          `port ${outside} is already used by services.${other}`,
        )
      nameByPort.set(key, name)
    }
  }
  return all
})

/**
 * The schema of the agent's configuration. The JSON schema and `docs/reference/configuration.md` are
 * generated from it.
 */
export const FileSchema = z.strictObject({
  node: section({
    name: line
      .min(1, 'must not be empty')
      .max(128, 'must have at most 128 characters')
      .optional()
      .describe('The name of this member, which must be unique in the cluster. Default: the hostname.'),
    tags: z
      .record(text.min(1), text, 'must be a map of strings to strings')
      .default({})
      .describe(
        'Key-value pairs that are gossiped to all members. All tags together must fit in 512 bytes.',
      ),
  }).describe('The name and tags of this host in the cluster.'),
  cluster: cluster.describe(
    'How this agent finds the other agents and gossips with them. Most of these settings work as they do in Serf.',
  ),
  services: services.prefault({}).describe('The services that run on this host, by name.'),
  services_dir: path
    .optional()
    .describe(
      'A directory of S6 service directories, such as `/etc/services.d`. Every subdirectory becomes a service of the same name, to which you can add settings in `services.NAME` (see [Docker containers](../guides/containers.md)).',
    ),
  firewall: firewall.describe(
    'A firewall that blocks outside access to the ports of the services that Muster runs (see [Services and self-healing](../guides/services.md#firewall)).',
  ),
  docker: section({
    socket: path
      .prefault('/var/run/docker.sock')
      .describe("The path of Docker's socket. For Podman, use `/run/podman/podman.sock`."),
    discover: flag
      .default(false)
      .describe(
        "Also routes requests to containers that Muster didn't start, according to their labels (see [Docker containers](../guides/containers.md)).",
      ),
    exposed_by_default: flag
      .default(false)
      .describe(
        "Uses a container's Traefik labels even if it lacks `traefik.enable=true`. Traefik does the same unless you set `exposedByDefault=false`.",
      ),
  }).describe(
    'How Muster reaches Docker, which it needs for services with an `image` and for `discover`.',
  ),
  providers: section(providers).describe(
    "How Muster connects to service registries and orchestrators. You only need this section if their standard environment variables aren't enough (see [Service discovery](../guides/service-discovery.md)).",
  ),
  balancer: balancer
    .optional()
    .describe('Makes this host a load balancer, and configures HAProxy with its frontends and pools.'),
  acme: acme.describe(
    'The certificate authority from which a load balancer obtains certificates for `tls.hosts` (see [HTTPS and certificates](../guides/https.md)).',
  ),
  api: section({
    socket: path
      .optional()
      .describe(
        "The Unix socket through which Muster's commands reach the agent. It has mode 0600, and its path can be at most 96 bytes long. The agent also creates a second socket, with `.rpc` appended to the name. Default: `<run_dir>/agent.sock`.",
      ),
    listen: address(7374)
      .optional()
      .describe(
        'Also serves the API on this TCP address. Every request needs a key from `muster dashboard`.',
      ),
    traefik: z
      .union(
        [
          z.literal(true).transform(() => ({ checks: {} as Record<string, string> })),
          settings({
            checks: mapOf(text.regex(/^\/[!-~]*$/, 'must be a path such as /health'))
              .default({})
              .describe(
                'The path that Traefik uses for health checks, by pool name. Default: no health checks.',
              ),
          }),
        ],
        'must be true or a map of settings',
      )
      .optional()
      .describe(
        "Publishes the cluster's servers for Traefik's HTTP provider, which polls the `listen` address (see [Announcing services](announcing.md#traefik)).",
      ),
    peer_port: z
      .union([z.literal(false), port], 'must be a port number or false')
      .optional()
      .describe(
        'The TLS port on which agents send each other requests about logs, restarts, drains and replicas, or `false` to turn this off. It requires a cluster key (`cluster.encrypt`), and must be the same on all hosts. Default: the gossip port plus 1, or off if the agent has no configuration file.',
      ),
  }).describe('The HTTP API of this agent.'),
  dashboard: section({
    listen: z
      .union([z.literal(false), address(0)], 'must be false or an address such as 127.0.0.1:737')
      .optional()
      .describe(
        'The address on which the dashboard listens, or `false` to turn it off. Default: `127.0.0.1`, or all addresses inside a container. The default port is 737 if the agent runs as root, and 7375 otherwise.',
      ),
    host: line
      .toLowerCase()
      .regex(/^(?=.{1,253}$)[a-z0-9-]+(\.[a-z0-9-]+)*$/, 'must be a domain such as ops.example.org')
      .optional()
      .describe(
        "Also serves the dashboard at this domain, through the load balancer's HTTPS frontend.",
      ),
    name: line
      .min(1, 'must not be empty')
      .max(60, 'must have at most 60 characters')
      .optional()
      .describe('The site name that the dashboard shows, such as `Shop, production`.'),
    colour: text
      .regex(/^#[0-9a-fA-F]{6}$/, 'must be a color in quotes, such as "#7c3aed"')
      .optional()
      .describe(
        'The color of the site name, such as `"#7c3aed"`, which helps you tell your sites apart.',
      ),
  }).describe(
    'The web interface that `muster dashboard` opens. Only load balancers serve it (see [The dashboard and Prometheus](../guides/dashboard.md)).',
  ),
  event_log: section({
    max_bytes: z
      .int('must be a number of bytes')
      .min(1024 * 1024, 'must be at least 1048576')
      .max(1024 ** 4, 'must be at most 1 TiB')
      .default(64 * 1024 * 1024)
      .describe(
        'The maximum size of the event log on disk, in bytes. The oldest records are deleted first.',
      ),
  }).describe('The event log that `muster history` shows. It is stored in `<state_dir>/event-log`.'),
  log: section({
    level: z
      .string(LEVEL_RULE)
      .toLowerCase()
      .pipe(z.enum(['trace', 'debug', 'info', 'warn', 'err', 'error'], LEVEL_RULE))
      .transform(level => (level === 'err' ? 'error' : level))
      .prefault('info')
      .describe(
        'The minimum level of the messages to log: `trace`, `debug`, `info`, `warn` or `error`.',
      ),
    format: z
      .enum(['text', 'json'], 'must be "text" or "json"')
      .default('text')
      .describe("The format of the agent's log."),
    syslog: flag
      .default(false)
      .describe("Also sends the agent's log to syslog, using the `logger` command."),
    syslog_facility: z
      .string('must be a syslog facility such as LOCAL0')
      .toUpperCase()
      .pipe(z.enum(FACILITIES, 'must be a syslog facility such as DAEMON, or LOCAL0 to LOCAL7'))
      .prefault('LOCAL0')
      .describe('The syslog facility.'),
    ship: ship.describe(
      "Sends all of this host's logs to one or more log sinks (see [Logs](../guides/logs.md)).",
    ),
    ship_max_bytes: z
      .int('must be a number of bytes')
      .min(4096, 'must be at least 4096')
      .default(256 * 2 ** 20)
      .describe(
        'The maximum number of bytes to keep for each log until a log sink receives them. Beyond this limit, the oldest lines are deleted, and the sink is notified of the gap.',
      ),
  }).describe(
    "Settings for log shipping and for the agent's own log, which is written to standard error.",
  ),
  event_handlers: listOf('must be a script', line.min(1))
    .prefault([])
    .describe(
      'Scripts to run on cluster events, each written as `[EVENTS=]COMMAND` (see [Event handlers](../guides/event-handlers.md)).',
    ),
  notify: line
    .min(1, 'must not be empty')
    .optional()
    .describe(
      'A shell command that runs when an alert fires or is resolved, for example to send an email. It runs on the load balancers. Other hosts run it only if no load balancer is left (see [Notifications](../guides/notifications.md)).',
    ),
  stop_timeout: duration
    .optional()
    .describe(
      "The maximum time that the agent may take to shut down. The agent waits up to half of this time for open requests to finish, and then up to a third of it for services to exit. Choose a value below the service manager's kill timeout, or below the container's `stop_grace_period`. Default: no limit.",
    ),
  state_dir: path
    .prefault('/var/lib/muster')
    .describe('The directory for files that must survive a restart.'),
  run_dir: path.prefault('/run/muster').describe('The directory for sockets and lock files.'),
})

/** All settings, with their defaults filled in. Durations are in milliseconds. */
export type Settings = z.output<typeof FileSchema>
