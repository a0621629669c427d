/** The user-facing messages for service states and service alerts. */
import {
  age,
  type AlertTypes,
  count,
  ifKnown,
  quoteLine,
  say,
  type Sentences,
  shell,
  size,
  UNWRITABLE_DISK,
  NORMAL_START_MS,
} from '../../base/tools/index.ts'
import type { CheckLimit, ReadyAdvice, RunEnd, ServiceReason } from './reason.ts'
import type { MemoryUse, ReplaceCause } from './replacement.ts'

/** A message that explains why a service is in its current state, or gives advice about it. */
export type ServiceMessage =
  | ServiceReason
  | ReadyAdvice
  | CheckLimit
  | RunEnd
  /**
   * The service was started by a previous agent, its configuration changed, or it was removed from the
   * configuration.
   */
  | { readonly code: 'service-adopted' | 'service-changed' | 'service-gone' }
  /** The service is ready again after an unhealthy instance was replaced. */
  | { readonly code: 'service-replaced'; readonly cause: ReplaceCause }
  /**
   * The service's `mem_limit` looks too low. There are two cases:
   * - Without `lastedMs`: the instance was near the limit right after its start.
   * - With `lastedMs`: one instance after another reaches the limit, after running for that time.
   */
  | (MemoryUse & { readonly code: 'service-too-large' })
  /** The service is ready again after a recent crash. */
  | { readonly code: 'service-restarted'; readonly agoMs: number; readonly failure: string }

/** An alert about the services on this host. */
export type ServiceAlert =
  /** The service had to be killed with SIGKILL during a stop within the last day. */
  | { readonly code: 'stop-killed'; readonly service: string; readonly timeoutMs: number }
  | {
      readonly code: 'foreign-listener'
      readonly service: string
      readonly port: number
      readonly holder: string
    }
  /**
   * A configuration change is waiting for the services in `unready` to become ready. Until then, the
   * services in `outdated`, which the change will replace or stop, keep running.
   */
  | {
      readonly code: 'change-waits'
      readonly outdated: readonly string[]
      readonly unready: readonly { readonly name: string; readonly reason: string | undefined }[]
    }
  /**
   * Services can't write to the disk that holds `state_dir`, because it is full. The space that is
   * reserved for root may be used up too.
   */
  | (DiskUsage & { readonly code: 'disk-full' })
  | (DiskUsage & { readonly code: 'disk-low' })
  /**
   * The kernel refused to create a process or thread. `application` is undefined if the service is
   * defined in the agent's configuration.
   */
  | {
      readonly code: 'tasks-limit'
      readonly application: string | undefined
    }
  | {
      readonly code: 'shm-limit'
      readonly application: string | undefined
      readonly service: string
      readonly bytes: number
    }
  | {
      readonly code: 'no-limits'
      readonly cause: keyof typeof NO_LIMITS_CAUSES
      readonly services: readonly string[]
    }

interface DiskUsage {
  readonly path: string
  readonly percent: number
  readonly unit: 'bytes' | 'inodes'
  /** What is using the disk space, largest first. Empty until the usage has been measured. */
  readonly users: readonly DiskUser[]
}

/**
 * An application or directory that takes up disk space. `amount` is Infinity if there are too many
 * files to count.
 */
export interface DiskUser {
  readonly name: string
  readonly amount: number
}

/**
 * For each reason why resource limits don't apply to a service, an explanation and advice on how to fix
 * it.
 */
const NO_LIMITS_CAUSES = {
  'no-systemd': [
    "the agent is not running as root under systemd, or Muster's package did not install muster.slice",
    'Run each application on a separate host or in a separate container',
  ],
  'no-controller': [
    'systemd cannot use the cgroup controllers on this host',
    'If this host is a container, delegate the cpu, memory and pids controllers to it',
  ],
  container: [
    'their containers are not in a systemd slice',
    'Configure Docker to use the systemd cgroup driver, then restart these services',
  ],
  adopted: ['they were started by a previous agent', 'Restart these services'],
} as const

/**
 * Descriptions of the exit statuses that stand for a signal. Shells and Docker report a signal as 128
 * plus its number.
 */
const SIGNAL_STATUSES: Readonly<Record<string, string>> = {
  129: 'signal 1, SIGHUP',
  130: 'signal 2, SIGINT',
  131: 'signal 3, SIGQUIT',
  132: 'signal 4, SIGILL: the program may have been built for a different CPU',
  134: 'signal 6, SIGABRT',
  135: 'signal 7, SIGBUS',
  136: 'signal 8, SIGFPE',
  137: 'signal 9, SIGKILL: possibly out of memory',
  139: 'signal 11, SIGSEGV',
  141: 'signal 13, SIGPIPE',
  143: 'signal 15, SIGTERM',
  159: 'signal 31, SIGSYS',
}

/**
 * Hints for signals that leave no trace in the service's log, and that the message therefore has to
 * explain.
 */
const SIGNAL_HINTS: Readonly<Record<string, string>> = {
  SIGKILL: 'run `dmesg` on its host to see whether memory ran out',
  SIGPIPE:
    'systemd and supervisord ignore this signal; to do the same for a process, set `ignore_sigpipe: true`',
}

const CRLF = '; the script has Windows line endings. Convert it, for example with dos2unix'

export const SERVICE_REASONS: Sentences<ServiceMessage> = {
  'asked-to-stop': 'asked to stop',
  'being-replaced': ({ cause }) =>
    say`is being replaced${ifKnown`, because ${replaceCauseText(cause)}`}`,
  exited: ({ status, orSignal, background, line, hasCrlf }) =>
    ifKnown`exit status ${status}; the command left process ${background} in the background, so Muster killed it. The command must run in the foreground` ||
    say`${ifKnown`exit status ${status}` || 'exited with an unknown status'}${ifKnown`, or ${orSignal}` || ifKnown` (${SIGNAL_STATUSES[say`${status}`]})`}${ifKnown`: ${quoteLine(line)}`}${hasCrlf === true ? CRLF : ''}`,
  'stop-timeout': ({ timeoutMs }) =>
    say`killed by SIGKILL, because it was still running ${age(timeoutMs)} after its stop signal`,
  killed: ({ signal, line }) =>
    say`killed by ${signal}${ifKnown` (${SIGNAL_HINTS[say`${signal}`]})`}${ifKnown`: ${quoteLine(line)}`}`,
  'out-of-memory': ({ bytes, line }) =>
    bytes === undefined
      ? say`killed by the kernel: it needed more memory than \`mem_limit\` allows, or more than its host had available${ifKnown`: ${quoteLine(line)}`}`
      : say`killed while using ${size(bytes)}, because its host was nearly out of memory and this instance's memory use had grown the most. Set \`mem_limit\` so that a leaking instance is replaced before this happens`,
  'not-started': ({ words, line }) => say`${words}${ifKnown`: ${quoteLine(line)}`}`,
  'probe-failed': ({ problem }) => say`the readiness check is failing: ${problem}`,
  'ready-timeout': ({ timeoutMs, problem, line }) =>
    say`stopped, because it was not ready within ${age(timeoutMs)}${ifKnown`: ${problem}`}${ifKnown`; its output: ${quoteLine(line)}`}`,
  'ready-more-time':
    'if the service is just slow to start, raise `ready.timeout`, or move any migration from its command to `pre_deploy`',
  'ready-other-host': ({ host }) =>
    say`the check sent \`Host: ${host}\`. Set \`ready.host\` to a domain that the application accepts, such as one in ALLOWED_HOSTS`,
  'ready-other-path':
    'set `ready.http` to a path that returns 200 without a password. If the application returns this status only during startup, set `ready.timeout`',
  'ready-other-request': ({ host }) =>
    say`the check sent \`Host: ${host}\`. Set \`ready.host\` to a domain that the application accepts, or set \`ready.http\` to a public path`,
  'ready-other-port':
    'make the service listen on the port in the PORT environment variable, for example with --port $PORT in its command, or change `port`',
  'ready-other-address': 'make the service listen on 0.0.0.0, so that the load balancers can reach it',
  'ready-server-error':
    "the application is running, but this request failed. Look for the error in its log. If the page can't work until you have run the application's installer, set `ready: { tcp: true }`",
  'ready-no-http': 'to check only that the port is open, replace `ready.http` with `tcp: true`',
  'ready-redirect': ({ location }) =>
    say`its readiness check only gets a redirect to ${location}, so a broken version could pass. Set \`ready.http\` to a page that returns 200`,
  'ready-http2': ({ pool }) =>
    say`it speaks only HTTP/2, as gRPC does, so its readiness check cannot load a page${ifKnown`, and it only works behind load balancers that have \`balancer.pools.${pool}.protocol: h2\``}`,
  'port-taken': ({ port, holder }) => say`is waiting for port ${port}, which ${holder} is still using`,
  'volume-taken': ({ holder }) =>
    say`is waiting for its volume, because ${holder} may still be writing to it`,
  'service-adopted': 'kept running while the agent was down',
  'service-restarted': ({ agoMs, failure }) =>
    say`was restarted ${age(agoMs)} ago after this failure: ${failure}`,
  'service-replaced': ({ cause }) => say`was replaced${ifKnown`, because ${replaceCauseText(cause)}`}`,
  'service-too-large': ({ bytes, limitBytes, lastedMs }) =>
    lastedMs !== undefined
      ? say`keeps being replaced. The last instance used ${size(bytes)} of memory after only ${age(lastedMs)}, and \`mem_limit\` is ${size(limitBytes)}. Raise \`mem_limit\`, or look for a memory leak`
      : say`uses ${size(bytes)} of memory, and was near or above its \`mem_limit\` of ${size(limitBytes)} right after it started. Muster won't replace it unless its memory use grows, because a new instance would need just as much. Raise \`mem_limit\``,
  'service-changed': 'will be drained and restarted',
  'service-gone': 'no longer in the configuration; it will be drained and stopped',
  'run-done': 'exit status 0',
  'run-stopped': 'it was stopped before it finished',
  'run-timeout': ({ timeoutMs, setting }) =>
    say`it was stopped after ${age(timeoutMs)}. If it needs more time, raise \`${setting}\``,
}

/** The common fields of all alerts about one service. */
export const SERVICE_ALERT_FIELDS = {
  topic: 'service',
  subject: ({ service }: { readonly service: string }) => service,
} as const

const LIMIT_REACHED = {
  code: 'limit-reached',
  topic: 'host',
  severity: 'warning',
  subject: ({ application }: { readonly application: string | undefined }) => application,
} as const

export const SUPERVISOR_ALERTS: AlertTypes<ServiceAlert> = {
  'stop-killed': {
    ...SERVICE_ALERT_FIELDS,
    severity: 'info',
    summary: ({ service, node }) => say`${service} did not stop in time on ${node}`,
    description: ({ service, timeoutMs }) =>
      say`${service} was killed because it was still running ${age(timeoutMs)} after its stop signal. Any work in progress may have been lost`,
    next: ({ service }) =>
      say`If the service needs more time to stop, raise services.${service}.stop.timeout. If it ignores the signal, set stop.signal`,
  },
  'foreign-listener': {
    ...SERVICE_ALERT_FIELDS,
    severity: 'warning',
    summary: ({ service, node }) => say`Another process is using ${service}'s port on ${node}`,
    description: ({ service, port, holder }) =>
      say`${holder} is listening on port ${port}, but does not belong to ${service}`,
    next: ({ port, node }) => [
      say`Stop that process. If it belongs to another application, that application may be compromised. To identify the process, run this on ${node}`,
      shell`sudo ss -ltnpe sport = ${port}`,
    ],
  },
  'change-waits': {
    topic: 'service',
    severity: 'warning',
    subject: ({ outdated }) => outdated.join(', '),
    summary: ({ outdated, node }) => say`A change to ${outdated} is pending on ${node}`,
    description: ({ outdated, unready }) =>
      say`the configuration change to ${outdated} won't be applied until ${unready?.[0]?.name} is ready${ifKnown` (${unready?.[0]?.reason})`}`,
    next: ({ unready }) => [
      'Either apply a different configuration, or fix the service that is not ready and restart it',
      shell`muster restart ${unready?.[0]?.name}`,
    ],
  },
  'disk-full': {
    ...UNWRITABLE_DISK,
    description: usage =>
      say`the disk that contains ${usage.path} is full${diskConsumersText(usage)}. Services keep running, but older lines are dropped from their logs, and writes to their files fail`,
    next: largeFilesAdvice,
  },
  'disk-low': {
    topic: 'host',
    severity: 'warning',
    summary: ({ node }) => say`A disk on ${node} is nearly full`,
    description: usage =>
      say`the disk that contains ${usage.path} ${usage.unit === 'bytes' ? say`is ${usage.percent}% full` : say`has used ${usage.percent}% of its inodes`}${diskConsumersText(usage)}`,
    next: largeFilesAdvice,
  },
  'tasks-limit': {
    ...LIMIT_REACHED,
    summary: ({ application = 'A service', node }) =>
      say`${application} reached its process limit on ${node}`,
    description: ({ application = 'a service in muster.yaml', node }) =>
      say`in the last 10 minutes, the kernel on ${node} refused to create a new process or thread for ${application}`,
    next: ({ node }) => [
      say`If the service is leaking processes or threads, restart it. If it needs more of them, raise its pids_limit. To see the current counts, run this on ${node}`,
      'systemd-cgtop --order=tasks muster.slice',
    ],
  },
  'shm-limit': {
    ...LIMIT_REACHED,
    summary: ({ application, node }) => say`${application} filled its /dev/shm on ${node}`,
    description: ({ service, node, bytes }) =>
      say`in the last 10 minutes, ${service} on ${node} reached its limit of ${size(bytes)} in /dev/shm`,
    next: ({ service }) => [
      'Make the service write large files to /tmp instead. To empty /dev/shm',
      shell`muster restart ${service}`,
    ],
  },
  'no-limits': {
    topic: 'host',
    severity: 'info',
    forMs: NORMAL_START_MS,
    summary: ({ node }) => say`Services on ${node} have no CPU or process limits`,
    description: ({ services, node, cause }) =>
      say`${node} runs ${services} without Muster's CPU and process limits, because ${findUnenforcedLimitsExplanation(cause)?.[0]}. As a result, one application can starve the others`,
    next: ({ cause }) => say`${findUnenforcedLimitsExplanation(cause)?.[1]}`,
  },
}

function findUnenforcedLimitsExplanation(cause: string) {
  return Object.entries(NO_LIMITS_CAUSES).find(([code]) => code === cause)?.[1]
}

function diskConsumersText({ users, unit }: DiskUsage): string {
  const amountText = (amount: number) => (unit === 'bytes' ? size(amount) : count(amount, 'file'))
  const all = [users]
    .flat()
    .map(user => say`${user?.name} (${amountText(user?.amount) ?? 'too many files to count'})`)
  return ifKnown`. The biggest consumers are ${all}`
}

function largeFilesAdvice({ path }: DiskUsage): [string, string] {
  return [
    'Free some space. To find large files',
    shell`find ${path} /tmp /var/log -xdev -type f -size +100M -ls`,
  ]
}

function replaceCauseText(cause: ReplaceCause | undefined): string | undefined {
  if (cause?.code === 'memory-limit')
    return say`it used ${size(cause.bytes)} of memory, and \`mem_limit\` is ${size(cause.limitBytes)}`
  if (cause?.code === 'hung') return 'it hung'
  return cause?.code === 'failing' ? 'it was returning errors' : undefined
}
