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

/** The facilities that Serf knows, in the order of RFC 5424, section 6.2.1. */
const FACILITIES = [
  ...'KERN USER MAIL DAEMON AUTH SYSLOG LPR NEWS UUCP CRON AUTHPRIV FTP'.split(' '),
  ...'LOCAL0 LOCAL1 LOCAL2 LOCAL3 LOCAL4 LOCAL5 LOCAL6 LOCAL7'.split(' '),
]

/**
 * Returns the number of a syslog facility in RFC 5424. That is its index in `FACILITIES`, except for
 * LOCAL0 to LOCAL7. These have the numbers 16 to 23, and the list skips 12 to 15.
 */
export function facilityNumber(facility: string): number {
  return facility.startsWith('LOCAL') ? 16 + Number(facility.slice(-1)) : FACILITIES.indexOf(facility)
}

const LEVEL_RULE = 'takes trace, debug, info, warn or error'

const services = mapOf(service).transform((all, context) => {
  const problem = (path: string[], message: string) => context.issues.push(conflict(path, message))
  const nameByPort = new Map<string, string>()
  for (const [name, settings] of Object.entries(all)) {
    if (name === 'haproxy') problem([name], 'this name is reserved for the HAProxy of "balancer"')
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
        problem([name, isContainer ? 'ports' : 'port'], `port ${outside} is taken by services.${other}`)
      nameByPort.set(key, name)
    }
  }
  return all
})

/** Checks `muster.yaml`. A JSON schema and `docs/reference/configuration.md` are made from this schema. */
export const FileSchema = z.strictObject({
  node: section({
    name: line
      .min(1, 'must not be empty')
      .max(128, 'takes at most 128 characters')
      .optional()
      .describe("Unique in the cluster. Default: the host's name."),
    tags: z
      .record(text.min(1), text, 'takes a map of text to text')
      .default({})
      .describe('Gossiped to all members. All tags together have at most 512 bytes.'),
  }).describe('This host.'),
  cluster: cluster.describe('Gossip with the other agents, as Serf does it.'),
  services: services.prefault({}).describe('The services of this host, by name.'),
  services_dir: path
    .optional()
    .describe(
      'A directory with service directories of S6, such as `/etc/services.d`. Each becomes a service with its name. ' +
        'Settings in `services.NAME` are added ([containers.md](../guides/containers.md)).',
    ),
  firewall: firewall.describe(
    'Closes the ports of the services that Muster runs ([services.md](../guides/services.md#who-can-connect)).',
  ),
  docker: section({
    socket: path
      .prefault('/var/run/docker.sock')
      .describe('The socket of the Docker engine. Podman has `/run/podman/podman.sock`.'),
    discover: flag
      .default(false)
      .describe(
        'Send requests also to containers that others have started, as their labels say ([containers.md](../guides/containers.md)).',
      ),
    exposed_by_default: flag
      .default(false)
      .describe(
        'Use labels of Traefik also without `traefik.enable=true`, as Traefik does without `exposedByDefault=false`.',
      ),
  }).describe('The container engine, for services with an `image` and for `discover`.'),
  providers: section(providers).describe(
    "How to reach registries and orchestrators. Only needed if the tool's own variables are not enough ([providers.md](../guides/service-discovery.md)).",
  ),
  balancer: balancer.optional().describe('Only on balancers: HAProxy, its frontends and its pools.'),
  acme: acme.describe(
    'The certificate authority for `tls.hosts` of a balancer ([https.md](../guides/https.md)).',
  ),
  api: section({
    socket: path
      .optional()
      .describe(
        'A unix socket with mode 0600, for the commands. A second one has `.rpc` after its name. The path has at most 96 bytes. Default `<run_dir>/agent.sock`.',
      ),
    listen: address(7374)
      .optional()
      .describe(
        'Serve the API also on this TCP address. Each request needs a key from `muster dashboard`.',
      ),
    traefik: z
      .union(
        [
          z.literal(true).transform(() => ({ checks: {} as Record<string, string> })),
          settings({
            checks: mapOf(text.regex(/^\/[!-~]*$/, 'takes a path such as /health'))
              .default({})
              .describe("The path of Traefik's health check, by pool. Default: none."),
          }),
        ],
        'takes true, or a map of settings',
      )
      .optional()
      .describe(
        "Serve the cluster's servers to Traefik's HTTP provider ([announcing.md](announcing.md#traefik)). Traefik asks at `listen`.",
      ),
    peer_port: z
      .union([z.literal(false), port], 'takes a port, or false')
      .optional()
      .describe(
        'The port where agents ask each other for logs, restarts, drains and replicas, over TLS. Needs a cluster key (`cluster.encrypt`). ' +
          'All hosts need the same. Default: the port of gossip plus 1, but none without a configuration file. `false`: none.',
      ),
  }).describe('The HTTP API of this agent.'),
  dashboard: section({
    listen: z
      .union([z.literal(false), address(0)], 'takes an address such as 127.0.0.1:737, or false')
      .optional()
      .describe(
        "The page's address. Default: `127.0.0.1`, in a container all its addresses. The default port is 737 " +
          'if the agent is root, else 7375. `false`: none.',
      ),
    host: line
      .toLowerCase()
      .regex(/^(?=.{1,253}$)[a-z0-9-]+(\.[a-z0-9-]+)*$/, 'takes a host name such as ops.example.org')
      .optional()
      .describe("Serve the page also under this host name, through the site's own HTTPS."),
    name: line
      .min(1, 'must not be empty')
      .max(60, 'takes at most 60 characters')
      .optional()
      .describe('The name of the site on the page, such as `Shop, production`.'),
    colour: text
      .regex(/^#[0-9a-fA-F]{6}$/, 'takes a colour in quotes, such as "#7c3aed"')
      .optional()
      .describe('The colour of that name, such as `"#7c3aed"`. It tells sites apart.'),
  }).describe(
    'Only on balancers: the page that `muster dashboard` opens ([dashboard.md](../guides/dashboard.md)).',
  ),
  event_log: section({
    max_bytes: z
      .int('takes a number of bytes')
      .min(1024 * 1024, 'takes at least 1048576')
      .max(1024 ** 4, 'takes at most 1 TiB')
      .default(64 * 1024 * 1024)
      .describe('Maximum size on disk. The oldest records are deleted first.'),
  }).describe('The records for `muster history`, in `<state_dir>/event-log`.'),
  log: section({
    level: z
      .string(LEVEL_RULE)
      .toLowerCase()
      .pipe(z.enum(['trace', 'debug', 'info', 'warn', 'err', 'error'], LEVEL_RULE))
      .transform(level => (level === 'err' ? 'error' : level))
      .prefault('info')
      .describe('The least severe level that is logged: `trace`, `debug`, `info`, `warn` or `error`.'),
    format: z
      .enum(['text', 'json'], 'takes text or json')
      .default('text')
      .describe('The format of the log.'),
    syslog: flag.default(false).describe('Log to syslog as well, through the command `logger`.'),
    syslog_facility: z
      .string('takes a facility such as LOCAL0')
      .toUpperCase()
      .pipe(z.enum(FACILITIES, 'takes a facility such as DAEMON or LOCAL0 to LOCAL7'))
      .prefault('LOCAL0')
      .describe('The syslog facility.'),
    ship: ship.describe(
      'Sends all logs of this host to one or several central places ([logs.md](../guides/logs.md)).',
    ),
    ship_max_bytes: z
      .int('takes a number of bytes')
      .min(4096, 'takes at least 4096')
      .default(256 * 2 ** 20)
      .describe(
        'Each log keeps up to so many bytes that a sink still lacks. Above that, the oldest go, and the sink is told.',
      ),
  }).describe('The log, on standard error.'),
  event_handlers: listOf('takes a script', line.min(1))
    .prefault([])
    .describe(
      'Scripts that run on cluster events, as `[EVENTS=]COMMAND` ([event-handlers.md](../guides/event-handlers.md)).',
    ),
  notify: line
    .min(1, 'must not be empty')
    .optional()
    .describe(
      'A shell command that runs when an alert begins or ends, such as a mail. The balancers run it, and the other hosts only while no balancer is left ([notifications.md](../guides/notifications.md)).',
    ),
  stop_timeout: duration
    .optional()
    .describe(
      'Maximum time for the whole stop of the agent: open requests get up to half of it, then services get a third to end. ' +
        'Set it below the time after which the service manager kills, in a container below its `stop_grace_period`. Default: no maximum.',
    ),
  state_dir: path.prefault('/var/lib/muster').describe('Files that must survive a restart.'),
  run_dir: path.prefault('/run/muster').describe('Sockets and locks.'),
})

/** All settings with their defaults. Durations are in milliseconds. */
export type Settings = z.output<typeof FileSchema>
