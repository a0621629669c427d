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
import { mayExitWithoutRestart } from './exit-policy.ts'
import { type ServiceScale, serviceScale, splitScale } from './scale-schema.ts'
import { isTimeZone, findScheduleProblem } from './schedule.ts'
import { hasClosedQuotes } from './shell-words.ts'

export { containerKeys, pairs }
export { findCommandPaths, listRootStepPaths } from './command-paths.ts'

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

/**
 * A string without NUL characters, because the kernel would truncate an argument or environment
 * variable at the first NUL.
 */
const textWithoutNul = text.regex(/^[^\0]*$/, 'must not contain a NUL character')

const ready = settings({
  tcp: z
    .union([z.literal(true), port], 'must be true or a port number')
    .optional()
    .describe('The service is ready as soon as its port accepts connections.'),
  http: text
    .regex(/^\/[!-~\xa1-\xff]*$/, 'must be a path such as /health')
    .optional()
    .describe(
      'The service is ready once a GET request for this path returns a status from 200 to 399. If the service redirects to the same path with HTTPS, the check is repeated with `X-Forwarded-Proto: https`. A server that speaks only HTTP/2 is ready as soon as it answers.',
    ),
  fd: z
    .int('must be a number')
    .min(3, 'must be between 3 and 63')
    .max(63, 'must be between 3 and 63')
    .optional()
    .describe(
      'The service is ready once it writes a line to this file descriptor, as with S6. Ignored if `tcp` or `http` is set.',
    ),
  port: port.optional().describe("The port to check. Default: the service's port."),
  host: line.optional().describe('The `Host` header that the HTTP readiness check sends.'),
  timeout: duration
    .optional()
    .describe(
      "The service is restarted if it isn't ready within this time. Default: `60s`. Unless you set a timeout, commands wait only 3 seconds for a service that answers the check with a status such as 400, 401 or 404.",
    ),
})

const stop = section({
  signal: z
    .enum(SIGNALS, `must be one of ${SIGNALS.join(', ')}`)
    .default('SIGTERM')
    .describe('The signal that asks the service to stop.'),
  to: z
    .enum(['main', 'all'], 'must be "main" or "all"')
    .optional()
    .describe(
      'Which processes get the stop signal. `main` signals the program itself, even if a shell started it, but not its workers. A shell that has a `trap` must forward the signal itself. `all` signals the whole process group. Default: `main`.',
    ),
  first: z
    .boolean('must be true or false')
    .optional()
    .describe(
      'Stops the old instance before starting the new one, even with `port: auto`. Requests wait in the meantime. Default: `false`, unless the service writes to `volumes`.',
    ),
  timeout: duration
    .prefault('10s')
    .describe('The service is killed if it is still running this long after the stop signal.'),
  drain: duration
    .prefault('30s')
    .describe(
      'How long to wait for the load balancers to drain the service before sending the stop signal.',
    ),
  transfers: duration
    .optional()
    .describe(
      'When an instance is replaced, uploads and downloads that are still making progress get this long to finish, even after `drain` has expired. Default: `5m`.',
    ),
  delay: duration
    .optional()
    .describe(
      "How long the service keeps running after it is removed from the registries in `register`, or from the list that Traefik polls. This gives other load balancers time to notice the change and finish their requests. It can't be longer than `drain`. Default: `3s`.",
    ),
  silent: z // Applies to load balancers that don't respond.
    .enum(['proceed', 'wait'], 'must be "proceed" or "wait"')
    .default('proceed')
    .describe(
      "What to do if a load balancer doesn't answer within `drain`. `proceed` stops the service anyway, and `wait` waits until the load balancer responds or its HAProxy is gone.",
    ),
})

const EXIT_LIST_RULE = 'must be a list of exit statuses and signals, such as [3, SIGUSR1]'
const exitList = z
  .array(
    z.union([z.int().min(0).max(255), text.regex(/^SIG[A-Z0-9]+$/)], EXIT_LIST_RULE),
    EXIT_LIST_RULE,
  )
  .optional()

const restart = section({
  when: z
    .enum(['always', 'on-failure', 'never'], 'must be "always", "on-failure" or "never"')
    .optional()
    .describe(
      "When to restart a service that exited on its own. Default: `always`. A service that isn't restarted stays in the state `ended` until you run `muster restart`, change its settings, or reboot the host.",
    ),
  success: exitList.describe(
    'Additional exit statuses and signals that count as success, besides 0, SIGHUP, SIGINT and SIGTERM. For a process with `on-failure` or `stop_on`, SIGHUP, SIGINT and SIGTERM only count as success if you list them.',
  ),
  stop_on: exitList.describe(
    'Exit statuses and signals after which the service is never restarted, regardless of `when`.',
  ),
  min: duration
    .prefault('100ms')
    .describe('The delay before the first restart. The delay doubles with every further restart.'),
  max: duration
    .optional()
    .describe('The maximum delay before a restart. Default: `5s`, or `min` if that is longer.'),
  stable: duration
    .prefault('10s')
    .describe('Once the service has run for this long, the restart delay is reset to `min`.'),
  quarantine_after: count(1e6)
    // No limit by default, so that an application that is waiting for its database recovers by itself.
    .default(0)
    .describe(
      'Stops restarting the service after this many consecutive runs that were shorter than `stable`. `0` means no limit.',
    ),
}).transform(({ min, max = Math.max(5_000, min), ...others }, context) => {
  if (max < min)
    context.issues.push(conflict(['max'], `${max} ms is less than restart.min (${min} ms)`))
  return { min, max, ...others }
})

const REGISTRIES = ['consul', 'etcd', 'zookeeper'] as const
const registry = z.enum(REGISTRIES)

/**
 * Returns the schema for the name or path under which a service is listed in a registry. The value
 * `true` selects the default.
 * @param rule the error message for a string that doesn't match `pattern`
 */
const registryEntrySchema = (pattern: RegExp, rule: string) =>
  z.union([z.literal(true), text.regex(pattern, rule)], `${rule}, or true`).optional()

const registries = settings({
  consul: registryEntrySchema(/^[A-Za-z0-9][\w.-]{0,127}$/, 'must be a name such as web').describe(
    "The name under which the service is registered in Consul. `true` uses the service's own name.",
  ),
  etcd: registryEntrySchema(/^[!-~]{1,256}$/, 'must be a prefix such as /services/web/').describe(
    "The prefix of the service's keys in etcd. `true` uses `/services/NAME/`.",
  ),
  zookeeper: registryEntrySchema(
    /^(?=.{2,256}$)(\/(?!\.\.?(\/|$))[\w.:@-]+)+$/,
    'must be a path such as /services/web',
  ).describe("The service's path in ZooKeeper. `true` uses `/services/NAME`."),
  tags: z
    .array(line.min(1).max(1024), 'must be a list of strings')
    .max(64, 'must have at most 64 tags')
    .optional()
    .describe(
      'Tags to add to the registry entries, such as the Consul tags that Traefik or Fabio read.',
    ),
})

const register = z
  .union(
    [registry, z.array(registry), registries],
    'must be "consul", "etcd" or "zookeeper", a list of these, or a map',
  )
  .transform((given, context): z.output<typeof registries> => {
    const names = typeof given === 'string' ? [given] : given
    const all: z.output<typeof registries> = Array.isArray(names)
      ? Object.fromEntries(names.map(name => [name, true]))
      : names
    if (REGISTRIES.every(name => all[name] === undefined))
      context.issues.push(conflict([], 'must name a registry, for example "consul: true"'))
    return all
  })

const argv = z.array(textWithoutNul).min(1)

const finish = settings({
  command: argv.describe(
    "A program, with its arguments, that runs every time the service exits or is stopped. As with S6, the program gets three more arguments: the exit status (256 after a signal), the signal number (or 0), and the service's name. If the program exits with status 125, the service is not restarted.",
  ),
  timeout: duration
    .prefault('5s')
    .describe('The `finish` command is killed if it runs for longer than this.'),
})

const commandLine = z.union(
  [line.min(1), argv],
  'must be a command line, or a list of a program and its arguments',
)

const step = settings({
  command: commandLine.describe(
    "The command that this step runs, in the same format as the service's `command`.",
  ),
  as_root: z
    .boolean('must be true or false')
    .default(false)
    .describe(
      "Runs the step with the agent's privileges, in `/`, and without the service's environment variables. Muster refuses to run the step if a service's user can modify any file named in the command.",
    ),
  may_fail: z
    .boolean('must be true or false')
    .default(false)
    .describe('Starts the service even if this step fails.'),
  timeout: duration
    .prefault('90s')
    .describe('If the step runs for longer than this, it is stopped and the service fails to start.'),
})

const STEPS_RULE = 'must be a command line, or a list of command lines or maps with "command"'
const before = z
  .union([line.min(1), z.array(z.union([line.min(1), step], STEPS_RULE)).max(64)], STEPS_RULE)
  .transform(given =>
    [given].flat().map(entry => (typeof entry === 'string' ? step.parse({ command: entry }) : entry)),
  )

/** A TCP or UDP port on this host. */
export interface HostPort {
  readonly port: number
  readonly protocol: 'tcp' | 'udp'
}

const PUBLIC_PORT_RULE = 'must be a port, such as 2222 or 5353/udp'
const publicPort = z
  .union([port, text.regex(/^[1-9]\d{0,4}(\/(tcp|udp))?$/, PUBLIC_PORT_RULE)], PUBLIC_PORT_RULE)
  .transform((written): HostPort => {
    const [number, protocol] = String(written).split('/')
    return { port: Number(number), protocol: protocol === 'udp' ? 'udp' : 'tcp' }
  })
  .refine(({ port }) => port <= 65_535, PUBLIC_PORT_RULE)

const serviceKeys = settings({
  command: commandLine
    .optional()
    .describe(
      "The command that runs the service. A string is run by the shell, as `/bin/sh -c 'exec …'`, while a list is run without a shell. Standard input is empty. With `image`, this replaces the image's command, as in a Compose file.",
    ),
  before: before
    .optional()
    .describe(
      "Steps that run in order before every start, with the service's user, working directory and environment variables. If a step fails, the start fails. A step is either a command line or a map with `command`, `as_root`, `may_fail` and `timeout` (see [Services and self-healing](../guides/services.md#run-commands-before-a-service-starts)).",
    ),
  pre_deploy: commandLine
    .optional()
    .describe(
      "A command, such as a database migration, that runs once per `muster deploy` before any instance is replaced. If it fails, nothing is replaced. It has the same format as `command`, and uses the same user, working directory, environment variables and image. Only available in an application's `muster.yaml`.",
    ),
  pre_deploy_timeout: duration
    .optional()
    .describe(
      'If `pre_deploy` runs for longer than this, it is stopped and counts as failed. Default: `10m`.',
    ),
  schedule: line
    .max(200)
    .optional()
    .describe(
      "Makes the service a [scheduled job](../guides/scheduled-jobs.md), whose command runs only at these times, on one of the service's hosts. Use cron's five fields, such as `0 3 * * *`, or `@hourly`, `@daily`, `@weekly`, `@monthly` or `@yearly`. If you write six fields, the first one specifies the seconds.",
    ),
  timezone: line
    .refine(isTimeZone, 'must be a time zone, such as Europe/Berlin')
    .optional()
    .describe(
      "The time zone for `schedule`, such as `Europe/Berlin`. Default: `UTC`, regardless of the host's time zone.",
    ),
  run_timeout: duration
    .optional()
    .describe(
      'If a scheduled run takes longer than this, it is stopped and counts as failed. Default: `24h`.',
    ),
  env: z
    .record(
      text.regex(/^[^\s=\0]+$/, 'is not a valid environment variable name'),
      z
        .union([textWithoutNul, z.number(), z.boolean()], 'must be a string, a number, true or false')
        .transform(String),
      'must be a map of environment variables',
    )
    .refine(
      ({ PATH = '' }) => !/\$\{?PATH\b/.test(PATH),
      'Muster does not expand $PATH. List every directory, for example /opt/node/bin:/usr/local/bin:/usr/bin:/bin',
    )
    .default({})
    .describe(
      "[Environment variables](../guides/environment-variables.md) for the service. They are added to the agent's own environment, from which the `MUSTER_` settings are removed. For a container, you can also use names such as `discovery.type`.",
    ),
  environment: pairs.describe('An alias for `env`.'),
  env_file: listOf('must be a path', path)
    .optional()
    .describe(
      "[Files that contain environment variables](../guides/environment-variables.md#the-syntax-of-env-files), with one `NAME=value` per line. Values in `env` take precedence. `muster restart` and `muster apply` reread the files. If anyone other than root can modify a file's path, the file is read with the permissions of `user`.",
    ),
  cwd: path
    .optional()
    .describe("The service's working directory. Default: the agent's working directory."),
  user: text
    .regex(/^[\w.-]+(?::[\w.-]+)?$/, 'is not a user name')
    .optional()
    .describe(
      "The user that the service runs as. `HOME`, `USER` and `LOGNAME` are set to match. Default: the agent's user.",
    ),
  no_new_privileges: z
    .boolean('must be true or false')
    .optional()
    .describe(
      "Prevents a container, or a process that has a `user`, from gaining privileges through setuid programs such as `sudo` or some versions of `sendmail`. Set it to `false` to allow such programs. Default: `true`, except for containers in the agent's own configuration.",
    ),
  ignore_sigpipe: z
    .boolean('must be true or false')
    .optional()
    .describe(
      'Makes the process ignore SIGPIPE, as it would under systemd or supervisord. Writing to a closed connection then returns an error instead of killing the process. Default: `false`.',
    ),
  pool: poolName
    .optional()
    .describe('The pool that the service joins while it is ready. Requires `port`.'),
  register: register
    .optional()
    .describe(
      'Registers the service in `consul`, `etcd` or `zookeeper` while it is ready (see [Announcing services](announcing.md)). Specify one registry, a list of registries, or a map of settings. Requires `port`.',
    ),
  port: z
    .union([port, z.literal('auto')], 'must be a port number or "auto"')
    .optional()
    .describe(
      'The port that the service listens on, which is also passed to it in the `PORT` environment variable. With `auto`, every instance gets a free port between 20000 and 29999, so that a new instance can become ready before the old one stops.',
    ),
  ip: text
    .refine(value => isIP(value) !== 0, 'is not an IP address')
    .optional()
    .describe(
      "The IP address to use for the readiness check. Default: the gossip address, or else 127.0.0.1. If you set a loopback address, the load balancer on this host sends its requests to that address, and other load balancers can't reach the service.",
    ),
  public_ports: z
    .array(publicPort, 'must be a list of ports')
    .max(64)
    .optional()
    .describe(
      'Ports on the host that anyone may connect to, such as `[2222, 5353/udp]`. A container must also list them in `ports`. With public ports, the old instance stops before the new one starts (see [Services and self-healing](../guides/services.md#firewall)).',
    ),
  shared_with: listOf(
    'must be the name of an application',
    text.regex(/^[a-z][a-z0-9-]{0,23}$/, 'must be the name of an application'),
  )
    .optional()
    .describe(
      "The other applications that may connect to this service's `port` and `ports` (see [Sharing a service](../guides/services.md#share-a-service-with-another-application)). Changing it doesn't restart the service.",
    ),
  weight: z
    .int('must be a whole number between 0 and 256')
    .min(0)
    .max(256)
    .default(1)
    .describe("The service's share of the traffic, relative to the other servers in its pool."),
  ready: ready
    .optional()
    .describe(
      'The [readiness check](../guides/health-checks.md). By default, a service with a port is ready as soon as that port accepts connections.',
    ),
  stop,
  finish: finish.optional(),
  restart,
  log_max_bytes: z
    .int('must be a number of bytes')
    .min(4096)
    .default(16 * 2 ** 20)
    .describe(
      "The maximum disk space for the service's log, in bytes. The oldest lines are deleted first.",
    ),
  mem_limit: bytes
    .optional()
    .describe(
      'The memory limit for one instance, including all of its processes, such as `512m`. An instance that gets close to the limit is replaced (see [Services and self-healing](../guides/services.md#limit-memory)).',
    ),
  cpus: z
    .number('must be a number')
    .positive()
    .max(10_000)
    .optional()
    .describe(
      'The maximum number of CPUs that one instance may use, such as `1.5`. For a process, this requires systemd (see [Services and self-healing](../guides/services.md#cpu-limits-and-isolation-between-applications)).',
    ),
  pids_limit: z
    .int('must be a whole number')
    .min(8)
    .max(2 ** 22)
    .optional()
    .describe(
      "The maximum number of processes and threads in one instance. For a process, this requires systemd. In a deployed application, the default is 15% of the host's limit, which is about 1,100 per GB of memory.",
    ),
  cloud_metadata: z
    .literal(true, 'can only be true')
    .optional()
    .describe(
      "Allows the application's processes, and this service's build, to reach the cloud provider's metadata service, for example to use an IAM role. On a container, it allows the application's containers instead. Services in the agent's own configuration can always reach it.",
    ),
  host_paths: listOf(
    'must be an absolute path',
    line.regex(/^(\/(?!\.\.?(\/|$))[^/]+)+\/?$/, 'must be an absolute path, such as /mnt/photos'),
  )
    .optional()
    .describe(
      "Further directories of the host that an application's process and its build can see, such as a mounted disk (see [What a process can access](../guides/services.md#what-a-process-can-access)). They aren't backed up.",
    ),
  ephemeral: z
    .array(line.min(1), 'must be a list of paths')
    .optional()
    .describe(
      "Files and directories that the service writes, but that the next release doesn't need. Everything else that the service writes counts as [data](../guides/data.md), except for well-known caches, logs and temporary files.",
    ),
  ...containerKeys,
  scale: serviceScale
    .optional()
    .describe(
      'The number of replicas in the whole cluster, which are spread over the hosts where this service is configured (see [Autoscaling](../guides/autoscaling.md)). A number such as `3` runs exactly that many replicas. With `min` and `max`, the number follows the traffic. Without `scale`, each of these hosts runs one replica.',
    ),
})

type GivenService = z.output<typeof serviceKeys>
type ReportProblem = (key: string[], message: string) => void

export const service = serviceKeys.transform((given, context) => {
  const report: ReportProblem = (key, message) => context.issues.push(conflict(key, message))
  if (given.image === undefined) reportProcessProblems(given, report)
  else reportContainerProblems(given, report)
  reportScheduleProblems(given, report)
  reportScaleProblems(given, report)
  reportPortProblems(given, report)
  if ((given.stop.delay ?? 0) > given.stop.drain)
    report(
      ['stop', 'delay'],
      'is longer than stop.drain, which limits the total wait; raise stop.drain as well',
    )
  reportReadinessCheckProblems(given, report)
  const { environment, command = [] } = given
  const env = { ...environment, ...given.env }
  return { ...given, command, env, ready: given.ready ?? ready.parse({}) }
})

export type ServiceSettings = z.output<typeof service>
/**
 * A service's settings as they are written in a file, before defaults are applied and durations are
 * parsed.
 */
export type WrittenService = z.input<typeof service>

function reportProcessProblems(given: GivenService, report: ReportProblem): void {
  const { user } = given
  for (const key of Object.keys(containerKeys))
    if (given[key as keyof typeof given] !== undefined) report([key], 'needs an "image"')
  if (user !== undefined && !/^[A-Za-z_][^:]*$/.test(user)) report(['user'], 'is not a user name')
  // Reject names that aren't valid shell identifiers, because a shell would drop those variables.
  for (const name of Object.keys(given.env))
    if (!/^[A-Za-z_]\w*$/.test(name)) report(['env', name], 'is not a valid environment variable name')
}

function reportContainerProblems(given: GivenService, report: ReportProblem): void {
  for (const key of ['command', 'entrypoint', 'pre_deploy'] as const)
    if (!hasClosedQuotes(given[key] ?? []))
      report([key], 'has an unclosed quote, or ends with a backslash')
  if (given.port === 'auto')
    report(
      ['port'],
      'with an "image", this must be the port inside the container. Muster always chooses a free host port',
    )
  for (const key of ['ignore_sigpipe', 'before', 'host_paths'] as const)
    if (given[key] !== undefined)
      report([key], 'only applies to processes, and cannot be used with an "image"')
  if (given.finish !== undefined || given.ready?.fd !== undefined)
    report([], '"finish" and "ready.fd" only work with a "command" that runs directly on the host')
  if (given.stop.to === 'all')
    report(['stop', 'to'], "only a container's main process can receive the stop signal")
}

/** The settings that only apply to long-running services, and so can't be combined with `schedule`. */
const LONG_RUNNING_ONLY_KEYS = [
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

function reportScheduleProblems(
  given: Readonly<Record<string, unknown>> & {
    readonly schedule?: string | undefined
    readonly restart: Parameters<typeof mayExitWithoutRestart>[0]
  },
  report: ReportProblem,
): void {
  const { schedule, restart } = given
  const refuse = (keys: readonly string[], message: string) => {
    for (const key of keys) if (given[key] !== undefined) report([key], message)
  }
  if (schedule === undefined) return refuse(['timezone', 'run_timeout'], 'needs a "schedule"')
  const problem = findScheduleProblem(schedule)
  if (problem !== undefined) report(['schedule'], problem)
  refuse(
    LONG_RUNNING_ONLY_KEYS,
    'only applies to long-running services, and cannot be used with a "schedule"',
  )
  if (given['image'] === undefined)
    refuse(['mem_limit'], 'can only be used with a "schedule" if the service has an "image"')
  if ((restart.when ?? restart.success ?? restart.stop_on) !== undefined)
    report(
      ['restart'],
      'a service with a "schedule" is never restarted, and only exit status 0 counts as success',
    )
}

function reportScaleProblems(given: GivenService, report: ReportProblem): void {
  const { shared: scale, perHost } = splitScale(given.scale)
  if (scale !== undefined)
    for (const problem of listScaleProblems({ ...given, scale })) report(['scale'], problem)
  if (scale !== undefined && mayExitWithoutRestart(given.restart))
    report(['restart'], 'the replicas of a service with "scale" are always restarted')
  if (perHost > 1 && usesFixedPort(given))
    report(
      ['scale', 'per_host'],
      given.image === undefined
        ? 'needs `port: auto`'
        : 'multiple instances cannot share the same host port',
    )
}

function listScaleProblems(given: {
  readonly scale: ServiceScale
  readonly pool?: string | undefined
  readonly volumes?: readonly string[] | undefined
}): string[] {
  const { scale, pool, volumes = [] } = given
  const problems = volumes
    .filter(volume => !parseMount(volume).isReadOnly)
    .map(
      volume =>
        `replicas move between hosts, and would leave the data in ${volume} behind. Add ":ro" to the volume, or use "scale: { per_host: N }"`,
    )
  if (pool === undefined && scale.min < scale.max)
    problems.push(
      `a service without a "pool" gets no traffic, so it cannot be autoscaled. Use a fixed number, such as "scale: ${scale.max}"`,
    )
  return problems
}

function reportPortProblems(given: GivenService, report: ReportProblem): void {
  const { image, ports = [], public_ports = [] } = given
  const { perHost } = splitScale(given.scale)
  if (given.pool !== undefined && given.port === undefined)
    report([], '"pool" needs a "port", so that load balancers can reach the service')
  for (const { port, protocol } of image === undefined ? [] : public_ports)
    if (!ports.some(mapping => mapping.outside === port && mapping.protocol === protocol))
      report(['public_ports'], `"ports" does not publish host port ${port}/${protocol}`)
  if (perHost > 1 && public_ports.length > 0 && !usesFixedPort(given))
    report(['public_ports'], 'multiple instances cannot share the same host port')
  if (given.shared_with !== undefined && given.port === undefined && ports.length === 0)
    report([], '"shared_with" needs a "port", so that other applications can reach the service')
  if (given.register !== undefined && given.port === undefined)
    report([], '"register" needs a "port", so that other systems can reach the service')
}

function reportReadinessCheckProblems(given: GivenService, report: ReportProblem): void {
  const { tcp, http, fd } = given.ready ?? {}
  if (tcp !== undefined && http !== undefined)
    report(['ready'], '"tcp" and "http" cannot be used together')
  const hasPort = typeof tcp === 'number' || (given.ready?.port ?? given.port) !== undefined
  if (given.ready !== undefined && (fd ?? given.healthcheck) === undefined && !hasPort)
    report(['ready'], 'needs a port. Set "ready.port" or the service\'s "port"')
}

function usesFixedPort({ image, port, ports = [] }: GivenService): boolean {
  return image === undefined ? port !== 'auto' : ports.some(mapping => mapping.outside !== undefined)
}

export { serviceScale, splitScale }
