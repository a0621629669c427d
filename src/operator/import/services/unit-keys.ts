/** The keys of a unit that Muster knows, but does not carry over. `unit.ts` takes the others. */
import { type LeftOut, type FileLine, row } from './account.ts'
import { FALSE } from './unit-values.ts'

const SANDBOX = row(
  String.raw`Protect\w+ Private\w+ Restrict\w+ SystemCall\w+ (ReadWrite|ReadOnly|Inaccessible)(Paths|Directories) (No)?ExecPaths
   CapabilityBoundingSet SecureBits LockPersonality MemoryDenyWriteExecute RemoveIPC ProcSubset KeyringMode MountFlags
   Device(Allow|Policy) IPAddress(Allow|Deny) SocketBind(Allow|Deny) AppArmorProfile SELinuxContext`,
  'behaviour',
  'Muster has no sandbox: the program can do all that its user may. To keep the sandbox, leave the service to systemd, and let the agent only announce its port',
)

const SERVICE: readonly LeftOut[] = [
  SANDBOX,
  row(
    'RootDirectory RootImage NetworkNamespacePath',
    'refused',
    'The program would see other files or another network. Leave it to systemd, or run it as a container',
  ),
  row('Sockets', 'refused', 'Muster has no socket activation. Let the program open its port itself'),
  row(
    'BindPaths BindReadOnlyPaths TemporaryFileSystem',
    'behaviour',
    'Muster mounts nothing for a process. Mount it on the host, or run the service as a container',
  ),
  row(
    'AmbientCapabilities',
    'behaviour',
    'The program gets no capabilities, so a user other than root cannot open a port below 1024. Choose a higher port, or lower the sysctl net.ipv4.ip_unprivileged_port_start',
  ),
  row(
    'SupplementaryGroups',
    'behaviour',
    'The program gets only the groups of its user. Add the user to these groups',
  ),
  row(
    String.raw`Limit[A-Z]+`,
    'behaviour',
    "The program gets the agent's limits. To set others, begin its `command` with prlimit",
  ),
  row(
    'UMask',
    'behaviour',
    "The program gets the agent's umask. To set another, begin its `command` with: umask MASK && exec",
  ),
  row(
    String.raw`Nice OOM\w+ ManagedOOM\w+ (Startup)?(CPU|IO|BlockIO|Memory|Tasks|Allowed)\w+ Slice Delegate`,
    'behaviour',
    "The program shares the agent's priority, and its limits of processor and memory. Begin its `command` with nice, ionice or choom, set `mem_limit`, or run it as a container",
  ),
  row(
    'ExecStop',
    'behaviour',
    'Muster stops a service only by a signal. Set `stop.signal` to the one that ends this program gently',
  ),
  row(
    'ExecStopPost',
    'behaviour',
    'This command does not run. `finish.command` runs after each end, with three more arguments',
  ),
  row(
    'ExecStartPost',
    'behaviour',
    'This command does not run. If it only waits for the start, set `port` or `ready`. Else make it a service of its own',
  ),
  row(
    'ExecCondition',
    'behaviour',
    'This command does not run. As a step in `before`, it would keep the service from starting',
  ),
  row(
    'ExecReload ReloadSignal',
    'none',
    'Muster does not reload a service. Use muster restart, also where logrotate or a script calls systemctl reload',
  ),
  row(
    'Standard(Output|Error)',
    'behaviour',
    "The output goes to the service's log instead. Read it with muster logs, or copy it with `log.ship`",
  ),
  row(
    String.raw`Syslog\w+ Log(Level|Rate|Extra|Namespace|Filter)\w*`,
    'none',
    "The output goes to the service's log, not to the journal. Read it with muster logs",
  ),
  row(
    'PIDFile GuessMainPID',
    'none',
    'Muster watches the process that it has started, and neither reads nor deletes this file',
  ),
  row(
    'WatchdogSec WatchdogSignal RuntimeMaxSec',
    'behaviour',
    'Muster does not restart a service that hangs, or has run for long. Balancers check only servers with a `pool`',
  ),
  row(
    'RestartForceExitStatus RestartSteps RestartMaxDelaySec RemainAfterExit',
    'behaviour',
    'This is left out. Check the settings in `restart`',
  ),
  row(
    'SendSIGKILL SendSIGHUP FinalKillSignal RestartKillSignal',
    'behaviour',
    'Muster sends `stop.signal`, and SIGKILL after `stop.timeout`. Set a time that is long enough',
  ),
  row(
    String.raw`(Load|Set|Import)Credential\w*`,
    'behaviour',
    'The program gets no credentials. Give it a file that only its user can read, or an `env_file`',
  ),
  row(
    'PassEnvironment UnsetEnvironment',
    'behaviour',
    "The program gets the agent's variables and those in `env`. Correct `env`",
  ),
  row(
    'BusName',
    'behaviour',
    'D-Bus cannot start a service of Muster, and Muster does not wait for this name',
  ),
]

const START_LIMIT = row(
  String.raw`StartLimit(Interval(Sec)?|Burst)`,
  'behaviour',
  'Muster goes on restarting a service that fails. To give up after some short runs, set `restart.quarantine_after`',
)

const UNIT: readonly LeftOut[] = [
  row(
    'After Before Wants Requires Requisite BindsTo PartOf Upholds Conflicts RequiresMountsFor ReloadPropagatedFrom PropagatesReloadTo',
    'behaviour',
    'Muster starts its services with the agent, and knows no other units. Give the agent this line (systemctl edit muster), or let a step in `before` wait',
  ),
  row(
    String.raw`(Condition|Assert)\w+`,
    'behaviour',
    'Muster starts the service without this condition. A step in `before` can check it, such as: test -e FILE',
  ),
  row(
    'OnFailure OnSuccess FailureAction SuccessAction',
    'behaviour',
    'Muster starts no other unit. `finish.command` runs after each end, and `notify` when users are hurt',
  ),
  row(
    'DefaultDependencies RefuseManual(Start|Stop)',
    'none',
    'The service starts and stops with the agent',
  ),
]

const INSTALL: readonly LeftOut[] = [
  row('Alias Also', 'none', 'Other units and scripts no longer find the service by systemctl'),
  row(
    'WantedBy RequiredBy UpheldBy',
    'behaviour',
    'The service starts with the agent, no longer with this unit',
  ),
]

const BOOT_ORDER = row(
  'After Wants',
  'none',
  'The agent waits only for the network at a boot. If that is too early, give it this line: systemctl edit muster',
)

export function leftOutOfUnit({ section, value }: FileLine): readonly LeftOut[] {
  const isOnlyTargets = value
    .split(/\s+/)
    .every(name => /^(network.*|nss-.*|.*-fs|time-s.*|syslog)\.target$/.test(name))
  if (section === 'Unit' && isOnlyTargets) return [BOOT_ORDER, ...UNIT]
  if (section === 'Service') return [START_LIMIT, ...SERVICE]
  if (section === 'Unit') return [START_LIMIT, ...UNIT]
  return section === 'Install' ? INSTALL : []
}

/** Matches the usual systemd targets of a boot. They are reached anyway when the agent starts. */
const BOOT = String.raw`((network(-online)?|local-fs|basic|sysinit|syslog|multi-user|default)\.target\s*)*`

/**
 * Matches the lines that can be dropped silently. They do not affect the program, or ask for what Muster
 * does anyway.
 */
const SAME = new RegExp(
  `^(${[
    String.raw`X-[^\]]*\].*`, // systemd ignores such sections and keys
    String.raw`(Unit|Service|Install)\]X-.*`,
    String.raw`Unit\](Description|Documentation)=.*`,
    String.raw`Unit\](After|Wants|Requires)=${BOOT}`,
    String.raw`(Unit|Service)\]StartLimitInterval(Sec)?=0`,
    String.raw`Install\]WantedBy=((multi-user|default|graphical)\.target\s*)*`,
    String.raw`Service\]((NotifyAccess|NonBlocking)=.*|AmbientCapabilities=|OOMPolicy=continue)`,
    String.raw`Service\](RemainAfterExit|SendSIGHUP)=(no|false)`,
    String.raw`Service\]SendSIGKILL=(yes|true)`,
    String.raw`Service\]UMask=0*22`,
    String.raw`Service\]Standard(Output|Error)=(journal|syslog|inherit|null)`,
  ].join('|')})$`,
  's',
)

/** Returns the lines that need no setting: those of `SAME`, and those that a later line replaces or switches off. */
export function linesWithoutEffect(lines: readonly FileLine[]): Set<FileLine> {
  const without = new Set<FileLine>()
  const switchedOff = new Set<string>()
  for (const line of lines.toReversed()) {
    const { section, key, value } = line
    const isSame = SAME.test(`${section}]${key}=${value}`)
    const isSandbox = SANDBOX[0].test(key) && key !== 'CapabilityBoundingSet' // an empty set forbids all
    const isList = isSandbox || /^Exec(Stop|StopPost|StartPost|Condition|Reload)$/.test(key)
    const isOff = (isList && value === '') || (isSandbox && FALSE.test(value))
    if (section === 'Service' && (isSame || isOff)) switchedOff.add(key)
    if (isSame || (section === 'Service' && switchedOff.has(key))) without.add(line)
  }
  return without
}

/** With these keys, systemd forbids new privileges for a user other than root. */
export const FORBIDS_PRIVILEGES =
  /^(SystemCall(Filter|Architectures|Log)|Restrict(AddressFamilies|Namespaces|Realtime|SUIDSGID)|PrivateDevices|Protect(Kernel\w+|Clock|Hostname)|MemoryDenyWriteExecute|LockPersonality|DynamicUser)$/

/** Well-known programs that go into the background, and what keeps each in the foreground. */
const FOREGROUND: readonly (readonly [program: RegExp, advice: string])[] = [
  [/\/(nginx|openresty)$/, `start it with -g 'daemon off;' in place of 'daemon on;'`],
  [/\/(apache2?ctl|apache2|httpd)$/, 'start it with -DFOREGROUND in place of start'],
  [/\/pg_ctlcluster$/, 'start it with --foreground before its other arguments'],
  [/\/pg_ctl$/, 'run postgres -D DIRECTORY in place of pg_ctl'],
  [/\/dnsmasq(\/systemd-helper)?$/, 'run /usr/sbin/dnsmasq --keep-in-foreground, with its options'],
  [/\/squid$/, 'start it with --foreground'],
  [/\/tinyproxy$/, 'start it with -d'],
  [/\/(pgbouncer|memcached|mosquitto)$/, 'start it without -d'],
  [/\/(redis|valkey)-server$/, 'start it with --daemonize no'],
  [/\/php-fpm[\d.]*$/, 'start it with --nodaemonize'],
  [/\/(varnishd|dovecot)$/, 'start it with -F'],
  [/\/named$/, 'start it with -f'],
  [/\/(startup|catalina)\.sh$/, 'run catalina.sh run'],
  [/\/(gunicorn|unicorn|puma)$/, 'start it without --daemon'],
  [/\/pm2$/, 'run pm2-runtime, or the application itself'],
]

/** Says how the program of a unit with `Type=forking` stays in the foreground. */
export function foregroundAdvice(lines: readonly FileLine[]): string {
  const command = lines.findLast(({ key }) => key === 'ExecStart')?.value ?? ''
  const program = command.replace(/^[-@:+!]*/, '/').replace(/\s.*/s, '')
  const [
    ,
    advice = 'a command that stays there. Look for an option such as --foreground or --no-daemon',
  ] = FOREGROUND.find(([known]) => known.test(program)) ?? []
  return advice
}
