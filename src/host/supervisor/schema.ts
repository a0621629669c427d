import { isIP } from 'node:net'
import * as z from 'zod'
import {
  conflict,
  count,
  duration,
  line,
  listOf,
  path,
  poolName,
  port,
  section,
  settings,
  text,
} from '../../base/tools/schema.ts'
import { parseMount } from '../volumes/index.ts'
import { bytes, containerKeys, pairs } from './container-schema.ts'
import { mayEnd } from './ends.ts'
import { type ServiceScale, serviceScale, splitScale } from './scale-schema.ts'
import { isTimeZone, scheduleProblem } from './times.ts'
import { hasClosedQuotes } from './words.ts'

export { containerKeys, pairs }
export { pathsIn, pathsOfRootStep } from './command-paths.ts'

export const SIGNALS = [
  'SIGTERM',
  'SIGINT',
  'SIGQUIT',
  'SIGHUP',
  'SIGUSR1',
  'SIGUSR2',
  'SIGWINCH',
  'SIGKILL',
] as const

/** A text without NUL characters. The kernel would cut an argument or a variable at a NUL. */
const textWithoutNul = text.regex(/^[^\0]*$/, 'must not contain a NUL character')

const ready = settings({
  tcp: z
    .union([z.literal(true), port], 'takes true or a port')
    .optional()
    .describe('Ready when the port opens.'),
  http: text
    .regex(/^\/[!-~\xa1-\xff]*$/, 'takes a path such as /health')
    .optional()
    .describe(
      'Ready when a GET request for this path returns a status from 200 to 399. After a redirect to the same path with HTTPS, the check asks again with `X-Forwarded-Proto: https`. A server that speaks only HTTP/2 is ready when it answers.',
    ),
  fd: z
    .int('takes a number')
    .min(3, 'takes 3 to 63')
    .max(63, 'takes 3 to 63')
    .optional()
    .describe(
      'Ready when the service has written a line to this file descriptor, as with S6. Without effect beside `tcp` or `http`.',
    ),
  port: port.optional().describe("The port to check. Default: the service's port."),
  host: line.optional().describe('The `Host` header of the HTTP check.'),
  timeout: duration
    .optional()
    .describe(
      'A service that is not ready within this time is restarted. Default `60s`. Without this setting, commands wait only 3 s while the check gets a response such as 400, 401 or 404.',
    ),
})

const stop = section({
  signal: z
    .enum(SIGNALS, `takes one of ${SIGNALS.join(', ')}`)
    .default('SIGTERM')
    .describe('The signal that asks the service to stop.'),
  to: z
    .enum(['main', 'all'], 'takes main or all')
    .optional()
    .describe(
      'Who gets the signal. `main`: the program, also behind a shell, but not its workers. A shell with a `trap` must pass it on. `all`: its whole process group. Default `main`.',
    ),
  first: z
    .boolean('takes true or false')
    .optional()
    .describe(
      'An instance has ended before its successor starts, also with `port: auto`. Requests wait meanwhile. Default: `false`, unless it writes to `volumes`.',
    ),
  timeout: duration
    .prefault('10s')
    .describe('The service is killed if it still runs this long after the signal.'),
  drain: duration
    .prefault('30s')
    .describe('Maximum wait, before the signal, for balancers to drain the service.'),
  transfers: duration
    .optional()
    .describe(
      'When an instance is replaced, uploads and downloads that are still moving get this long to finish, even after `drain`. Default `5m`.',
    ),
  delay: duration
    .optional()
    .describe(
      "The service runs on for this time after it has left the registries of `register`, or Traefik's document. " +
        'Their readers must learn that and finish their requests meanwhile. Default `3s`, at most `drain`.',
    ),
  silent: z // for balancers that do not answer
    .enum(['proceed', 'wait'], 'takes proceed or wait')
    .default('proceed')
    .describe(
      'If a balancer does not answer within `drain`: stop anyway, or wait until it answers or has failed.',
    ),
})

const ENDS_RULE = 'takes a list of exit statuses and signals, such as [3, SIGUSR1]'
const ends = z
  .array(z.union([z.int().min(0).max(255), text.regex(/^SIG[A-Z0-9]+$/)], ENDS_RULE), ENDS_RULE)
  .optional()

const restart = section({
  when: z
    .enum(['always', 'on-failure', 'never'], 'takes always, on-failure or never')
    .optional()
    .describe(
      'When a service that has ended by itself is started again. Default `always`. If not, it stays `ended` until `muster restart`, a change of its settings, or a boot.',
    ),
  success: ends.describe(
    'Exit statuses and signals that are no failure, besides 0, SIGHUP, SIGINT and SIGTERM. For a process with `on-failure` or `stop_on`, these signals count only if they are listed.',
  ),
  stop_on: ends.describe(
    'Exit statuses and signals after which the service is not started again, whatever `when` says.',
  ),
  min: duration.prefault('100ms').describe('The first pause before a restart. It doubles each time.'),
  max: duration.optional().describe('The longest pause. Default 5s, or `min` if that is longer.'),
  stable: duration
    .prefault('10s')
    .describe('After a run of this length, the next pause is `min` again.'),
  quarantine_after: count(1e6)
    .default(0) // an app that waits for its database must come back by itself
    .describe(
      'After this many runs in a row shorter than `stable`, the service is not restarted any more. 0: it is always restarted.',
    ),
}).transform(({ min, max = Math.max(5_000, min), ...others }, context) => {
  if (max < min) context.issues.push(conflict(['max'], `${max} ms is below restart.min: ${min} ms`))
  return { min, max, ...others }
})

const REGISTRIES = ['consul', 'etcd', 'zookeeper'] as const
const registry = z.enum(REGISTRIES)

/**
 * Returns the schema for a service's name or path in one registry. `true` chooses the default.
 * @param rule the error message for a text that does not match `pattern`
 */
const place = (pattern: RegExp, rule: string) =>
  z.union([z.literal(true), text.regex(pattern, rule)], `${rule}, or true`).optional()

const registries = settings({
  consul: place(/^[A-Za-z0-9][\w.-]{0,127}$/, 'takes a name such as web').describe(
    "The name of the service in Consul. `true`: the service's own name.",
  ),
  etcd: place(/^[!-~]{1,256}$/, 'takes a prefix such as /services/web/').describe(
    'The prefix of the keys in etcd. `true`: `/services/NAME/`.',
  ),
  zookeeper: place(
    /^(?=.{2,256}$)(\/(?!\.\.?(\/|$))[\w.:@-]+)+$/,
    'takes a path such as /services/web',
  ).describe('The path in ZooKeeper. `true`: `/services/NAME`.'),
  tags: z
    .array(line.min(1).max(1024), 'takes a list of texts')
    .max(64, 'takes at most 64 tags')
    .optional()
    .describe("The tags of its entries, such as Traefik's or Fabio's in Consul."),
})

const register = z
  .union(
    [registry, z.array(registry), registries],
    'takes consul, etcd or zookeeper, a list of them, or a map',
  )
  .transform((given, context): z.output<typeof registries> => {
    const names = typeof given === 'string' ? [given] : given
    const all: z.output<typeof registries> = Array.isArray(names)
      ? Object.fromEntries(names.map(name => [name, true]))
      : names
    if (REGISTRIES.every(name => all[name] === undefined))
      context.issues.push(conflict([], 'names no registry; write for example "consul: true"'))
    return all
  })

const argv = z.array(textWithoutNul).min(1)

const finish = settings({
  command: argv.describe(
    'A program and its arguments. Runs after each end of the service, also after a stop. Gets three more arguments, ' +
      "as with S6: the exit status, or 256 after a signal; the signal's number, or 0; the service's name. " +
      'If it ends with status 125, the service is not restarted.',
  ),
  timeout: duration.prefault('5s').describe('The command is killed if it still runs after this time.'),
})

const commandLine = z.union(
  [line.min(1), argv],
  'takes a command line, or a list of a program and its arguments',
)

const step = settings({
  command: commandLine.describe("Is written like the service's `command`."),
  as_root: z
    .boolean('takes true or false')
    .default(false)
    .describe(
      "Runs with the agent's rights, in `/`, and without the service's variables. Refused if a service's user can change a file that it names.",
    ),
  may_fail: z
    .boolean('takes true or false')
    .default(false)
    .describe('The start goes on if the step fails.'),
  timeout: duration
    .prefault('90s')
    .describe('The step is stopped, and the start has failed, after this time.'),
})

const STEPS_RULE = 'takes a command line, or a list of command lines and of maps with "command"'
const before = z
  .union([line.min(1), z.array(z.union([line.min(1), step], STEPS_RULE)).max(64)], STEPS_RULE)
  .transform(given =>
    [given].flat().map(entry => (typeof entry === 'string' ? step.parse({ command: entry }) : entry)),
  )

/** A port of this host. */
export interface HostPort {
  readonly port: number
  readonly protocol: 'tcp' | 'udp'
}

const PUBLIC_PORT_RULE = 'takes a port, such as 2222 or 5353/udp'
const publicPort = z
  .union([port, text.regex(/^[1-9]\d{0,4}(\/(tcp|udp))?$/, PUBLIC_PORT_RULE)], PUBLIC_PORT_RULE)
  .transform((written): HostPort => {
    const [number, protocol] = String(written).split('/')
    return { port: Number(number), protocol: protocol === 'udp' ? 'udp' : 'tcp' }
  })
  .refine(({ port }) => port <= 65_535, PUBLIC_PORT_RULE)

export const service = settings({
  command: commandLine
    .optional()
    .describe(
      "The shell runs a command line: `/bin/sh -c 'exec …'`. A list is run without a shell. Standard input is empty. " +
        "With `image`: replaces the image's command, as in a Compose file.",
    ),
  before: before
    .optional()
    .describe(
      "Steps that run before each start, one after the other, with the service's user, directory and variables. If one fails, the start has failed. " +
        'A step is a command line, or a map with `command`, `as_root`, `may_fail` and `timeout` ([more](../guides/services.md#a-step-before-each-start)).',
    ),
  pre_deploy: commandLine
    .optional()
    .describe(
      "Runs once in each `muster deploy`, before any instance is replaced: for example, a migration. Only in an application's file. " +
        'Is written like `command`, and gets the same user, directory, variables and image. If it fails, nothing is replaced.',
    ),
  pre_deploy_timeout: duration
    .optional()
    .describe(
      '`pre_deploy` is stopped and has failed if it still runs after this time. Default `10m`.',
    ),
  schedule: line
    .max(200)
    .optional()
    .describe(
      'Runs the command at these times, on one of the hosts that have the service, and not in between ([more](../guides/services.md#run-on-a-schedule)). ' +
        "Takes cron's five fields, such as `0 3 * * *`, or `@hourly`, `@daily`, `@weekly`, `@monthly` or `@yearly`. Of six fields, the first is the second.",
    ),
  timezone: line
    .refine(isTimeZone, 'takes a time zone, such as Europe/Berlin')
    .optional()
    .describe(
      "The time zone of `schedule`, such as `Europe/Berlin`. Default `UTC`, whatever the host's is.",
    ),
  run_timeout: duration
    .optional()
    .describe(
      'A run of `schedule` is stopped and has failed if it still runs after this time. Default `24h`.',
    ),
  env: z
    .record(
      text.regex(/^[^\s=\0]+$/, 'is not a variable name'),
      z
        .union([textWithoutNul, z.number(), z.boolean()], 'takes text, a number or true/false')
        .transform(String),
      'takes a map of variables',
    )
    .refine(
      ({ PATH = '' }) => !/\$\{?PATH\b/.test(PATH),
      'Muster does not replace $PATH. Write all directories, such as /opt/node/bin:/usr/local/bin:/usr/bin:/bin',
    )
    .default({})
    .describe(
      "Added to the agent's own environment, of which a service gets no `MUSTER_` setting. A container also takes names such as `discovery.type`.",
    ),
  environment: pairs.describe('The same as `env`.'),
  env_file: listOf('takes a path', path)
    .optional()
    .describe(
      'Files with `NAME=value` in each line, with or without quotes. ` #` begins a comment. `env` beats them. `muster restart` and `muster apply` read them again. ' +
        "If not only root can change a file's path, it is read with the rights of `user`.",
    ),
  cwd: path.optional().describe("The working directory. Default: the agent's."),
  user: text
    .regex(/^[\w.-]+(?::[\w.-]+)?$/, 'is not a user name')
    .optional()
    .describe(
      "The user that runs the service, with its `HOME`, `USER` and `LOGNAME`. Default: the agent's user.",
    ),
  no_new_privileges: z
    .boolean('takes true or false')
    .optional()
    .describe(
      "A process with a `user`, or a container, cannot get more rights by a setuid program, such as `sudo` or some `sendmail`. `false` allows that. Default `true`, except for a container of a host's own file.",
    ),
  ignore_sigpipe: z
    .boolean('takes true or false')
    .optional()
    .describe(
      'The process ignores SIGPIPE, as under systemd and supervisord. A write to a closed connection then fails, and does not end it. Default `false`.',
    ),
  pool: poolName
    .optional()
    .describe('The pool that gets the service as a server while it is ready. Needs `port`.'),
  register: register
    .optional()
    .describe(
      'Announces the service in `consul`, `etcd` or `zookeeper` while it is ready ([providers.md](../guides/service-discovery.md)). ' +
        'Takes one of them, a list, or a map. Needs `port`.',
    ),
  port: z
    .union([port, z.literal('auto')], 'takes a port, or auto')
    .optional()
    .describe(
      'The port on which the service listens. The service also gets it as the variable `PORT`. `auto`: ' +
        'a free port from 20000 to 29999 for each instance, so that a new one is ready before the old one stops.',
    ),
  ip: text
    .refine(value => isIP(value) !== 0, 'is not an IP address')
    .optional()
    .describe(
      'The address for the readiness check. Default: the address of gossip, or 127.0.0.1. If you write a loopback address, the balancer of this host sends its requests there, and no other one reaches the service.',
    ),
  public_ports: z
    .array(publicPort, 'takes a list of ports')
    .max(64)
    .optional()
    .describe(
      'Ports of the host that everybody may reach, such as `[2222, 5353/udp]`. A container needs them in `ports`, too. The old instance stops before the new one starts ([more](../guides/services.md#who-can-connect)).',
    ),
  weight: z
    .int('takes 0 to 256')
    .min(0)
    .max(256)
    .default(1)
    .describe("The service's share of the traffic."),
  ready: ready
    .optional()
    .describe('The readiness check. Default with a port: ready when the port opens.'),
  stop,
  finish: finish.optional(),
  restart,
  log_max_bytes: z
    .int('takes a number of bytes')
    .min(4096)
    .default(16 * 2 ** 20)
    .describe("Maximum disk space for the service's log. The oldest lines are deleted first."),
  mem_limit: bytes
    .optional()
    .describe(
      'Maximum memory of an instance with all its processes, such as `512m`. Near it, the instance is replaced ([more](../guides/services.md#a-limit-for-memory)).',
    ),
  cpus: z
    .number('takes a number')
    .positive()
    .max(10_000)
    .optional()
    .describe(
      'Maximum number of CPUs of an instance, such as `1.5`. For a process, it needs systemd ([more](../guides/services.md#what-the-kernel-keeps-apart)).',
    ),
  pids_limit: z
    .int('takes a whole number')
    .min(8)
    .max(2 ** 22)
    .optional()
    .describe(
      "Maximum number of processes and threads of an instance. For a process, it needs systemd. Default in an application: 15 % of the host's, which is about 1,100 for each GB of memory.",
    ),
  cloud_metadata: z
    .literal(true, 'takes only true')
    .optional()
    .describe(
      "Lets an application's processes, and this service's build, ask the cloud's metadata service, such as for an IAM role. A container, and a service of a host's own file, always can.",
    ),
  ephemeral: z
    .array(line.min(1), 'takes a list of paths')
    .optional()
    .describe(
      'The files and folders that the service writes, and that a new version does not need. All else that it writes is [data](../guides/data.md), except well-known caches, logs and temporary files.',
    ),
  ...containerKeys,
  scale: serviceScale
    .optional()
    .describe(
      'The number of replicas in the whole cluster, shared by the hosts that have this service ([scaling.md](../guides/autoscaling.md)). ' +
        '`3`: exactly three. With `min` and `max`, the number follows the traffic. Without `scale`, each of these hosts runs one.',
    ),
}).transform((given, context) => {
  const report = (key: string[], message: string) => context.issues.push(conflict(key, message))
  const { tcp, http, fd } = given.ready ?? {}
  const {
    environment,
    image,
    port,
    ports = [],
    public_ports = [],
    user,
    command = [],
    healthcheck,
  } = given
  if (image === undefined) {
    for (const key of Object.keys(containerKeys))
      if (given[key as keyof typeof given] !== undefined) report([key], 'needs an "image"')
    if (user !== undefined && !/^[A-Za-z_][^:]*$/.test(user)) report(['user'], 'is not a user name')
    // A shell would drop such a variable.
    for (const name of Object.keys(given.env))
      if (!/^[A-Za-z_]\w*$/.test(name)) report(['env', name], 'is not a variable name')
  } else {
    for (const key of ['command', 'entrypoint', 'pre_deploy'] as const)
      if (!hasClosedQuotes(given[key] ?? []))
        report([key], 'has a quote that is not closed, or ends with a backslash')
    if (port === 'auto')
      report(
        ['port'],
        'with an "image", write the port in the container. A free port of the host is chosen anyway',
      )
    for (const key of ['ignore_sigpipe', 'before'] as const)
      if (given[key] !== undefined) report([key], 'is for a process of this host, not for an "image"')
    if (given.finish !== undefined || fd !== undefined)
      report([], '"finish" and "ready.fd" need a "command" of this host')
    if (given.stop.to === 'all')
      report(['stop', 'to'], 'a container takes the signal only in its main process')
  }
  checkSchedule(given, report)
  const hasFixedPort =
    image === undefined ? port !== 'auto' : ports.some(mapping => mapping.outside !== undefined)
  const { shared: scale, perHost } = splitScale(given.scale)
  if (scale !== undefined)
    for (const problem of scaleProblems({ ...given, scale })) report(['scale'], problem)
  if (scale !== undefined && mayEnd(given.restart))
    report(['restart'], '"scale" keeps a number of replicas running, so they are always restarted')
  if (perHost > 1 && hasFixedPort)
    report(
      ['scale', 'per_host'],
      image === undefined
        ? 'needs `port: auto`'
        : 'several instances cannot have the same port of the host',
    )
  if (given.pool !== undefined && given.port === undefined)
    report([], '"pool" needs a "port": where balancers reach the service')
  for (const { port, protocol } of image === undefined ? [] : public_ports)
    if (!ports.some(mapping => mapping.outside === port && mapping.protocol === protocol))
      report(['public_ports'], `"ports" does not publish the port ${port}/${protocol} of the host`)
  if (perHost > 1 && public_ports.length > 0 && !hasFixedPort)
    report(['public_ports'], 'several instances cannot have the same port of the host')
  if (given.register !== undefined && given.port === undefined)
    report([], '"register" needs a "port": where others reach the service')
  if ((given.stop.delay ?? 0) > given.stop.drain)
    report(['stop', 'delay'], 'is longer than stop.drain, which limits the whole wait; raise that, too')
  if (tcp !== undefined && http !== undefined) report(['ready'], '"tcp" and "http" exclude each other')
  const hasPort = typeof tcp === 'number' || (given.ready?.port ?? given.port) !== undefined
  if (given.ready !== undefined && (fd ?? healthcheck) === undefined && !hasPort)
    report(['ready'], 'needs a "port", here or in the service')
  const env = { ...environment, ...given.env }
  return { ...given, command, env, ready: given.ready ?? ready.parse({}) }
})

export type ServiceSettings = z.output<typeof service>
/** The settings as a file has them: without defaults, and with durations as text. */
export type WrittenService = z.input<typeof service>

/** The settings of a service that runs all the time. */
const NOT_SCHEDULED = [
  'pool',
  'port',
  'ports',
  'public_ports',
  'register',
  'scale',
  'ready',
  'healthcheck',
  'finish',
]

function checkSchedule(
  given: Readonly<Record<string, unknown>> & {
    readonly schedule?: string | undefined
    readonly restart: Parameters<typeof mayEnd>[0]
  },
  report: (key: string[], message: string) => void,
): void {
  const { schedule, restart } = given
  const refuse = (keys: readonly string[], message: string) => {
    for (const key of keys) if (given[key] !== undefined) report([key], message)
  }
  if (schedule === undefined) return refuse(['timezone', 'run_timeout'], 'needs a "schedule"')
  const problem = scheduleProblem(schedule)
  if (problem !== undefined) report(['schedule'], problem)
  refuse(NOT_SCHEDULED, 'is for a service that runs all the time, not for one with a "schedule"')
  if (given['image'] === undefined) refuse(['mem_limit'], 'with a "schedule", it needs an "image"')
  if ((restart.when ?? restart.success ?? restart.stop_on) !== undefined)
    report(['restart'], 'a run of a "schedule" is never repeated, and only status 0 is a success')
}

function scaleProblems(given: {
  readonly scale: ServiceScale
  readonly pool?: string | undefined
  readonly volumes?: readonly string[] | undefined
}): string[] {
  const { scale, pool, volumes = [] } = given
  const problems = volumes
    .filter(volume => !parseMount(volume).isReadOnly)
    .map(
      volume =>
        `replicas move between hosts, and would leave the data in ${volume} behind. Add ":ro" to the volume, or write "scale: { per_host: N }"`,
    )
  if (pool === undefined && scale.min < scale.max)
    problems.push(
      `a service without a "pool" has no traffic to follow. Write one number, such as "scale: ${scale.max}"`,
    )
  return problems
}

export { serviceScale, splitScale }
