/** A systemd unit as a service of Muster. `unit-keys.ts` has the keys that are left out. */
import { basename, dirname, resolve } from 'node:path'
import { shell } from '../../../base/tools/index.ts'
import { LineAccount, type FileLine, Refusal } from './account.ts'
import type { ImportHost, Imported, ImportedSettings, SourceFile } from '../imported.ts'
import {
  checkWriters,
  commandOf,
  durationOf,
  guessPort,
  LONGEST_MS,
  serviceName,
  stopSignalOf,
  userOf,
  withoutPort,
} from './service-settings.ts'
import { commandsOf, type UnitCommand } from './unit-commands.ts'
import { isDefaultInstance, readUnitFile, specifiersOf, stemOf, type Unit } from './unit-file.ts'
import { FORBIDS_PRIVILEGES, foregroundAdvice, leftOutOfUnit, linesWithoutEffect } from './unit-keys.ts'
import { endsOf, isTrue, spanMsOf, withSpecifiers } from './unit-values.ts'
import { variablesOfUnit } from './unit-variables.ts'

/** systemd's default for a start and for a stop. */
const TIMEOUT_MS = 90_000
/**
 * The longest time that a service can take to stop while the agent stops. systemd gives muster.service
 * 180 s, and a drain can take 30 s of that.
 */
const AGENT_STOP_MS = 150_000
const MEM_LIMIT_MIB_MIN = 6

/** Imports a systemd system unit, with its drop-ins. */
export function importUnit(file: SourceFile, host: ImportHost): Imported {
  const unit = openUnit(file, host)
  const { account } = unit
  checkName(unit)
  checkActivation(unit)
  const settings = settingsOf(unit)
  const name = serviceName(stemOf(unit))
  return {
    services: new Map([[name, settings]]),
    stopCommands: [shell`systemctl disable --now ${stemOf(unit)}.service`],
    secrets: account.secrets,
    differences: account.close(leftOutOfUnit),
  }
}

function openUnit(source: SourceFile, host: ImportHost): Unit {
  const file = readUnitFile(source, host)
  const withoutEffect = linesWithoutEffect(file.lines)
  const lines = file.lines.filter(line => !withoutEffect.has(line))
  const account = new LineAccount(lines)
  const specifiers = specifiersOf(file, host)
  const take = (...keys: string[]) =>
    account.take(({ section, key }) => section === 'Service' && keys.includes(key))
  return {
    ...file,
    lines,
    account,
    host,
    expand: text => withSpecifiers(text, specifiers),
    last: (...keys) => take(...keys).at(-1),
    list: key => {
      const all = take(key)
      return all.slice(all.findLastIndex(({ value }) => value === '') + 1)
    },
  }
}

function settingsOf(unit: Unit): ImportedSettings {
  const { account, sources } = unit
  const owner = ownerOf(unit)
  const directories = directoriesOf(unit, owner)
  const { all, env, env_file, paths } = variablesOfUnit(unit, directories.variables)
  const steps = commandsOf(unit, 'ExecStartPre', all)
  const main = mainCommand(unit, commandsOf(unit, 'ExecStart', all))
  const user = main?.isPrivileged === true ? undefined : owner.user
  const cwd =
    account.convert(unit.last('WorkingDirectory'), (_, line) => directoryOf(unit, line, owner.user)) ??
    '/'
  const { startMs, stopMs } = timeoutsOf(unit)
  const areStepsPrivileged = account.convert(unit.last('PermissionsStartOnly'), isTrue) === true
  const before = steps.map(step => {
    const isPrivileged = step.isPrivileged || areStepsPrivileged
    if (user !== owner.user && !isPrivileged)
      account.name(
        step.line,
        'refused',
        'This step would run as root, as the program does. Begin it with runuser',
      )
    const asRoot = user !== undefined && isPrivileged
    if (asRoot) checkRootStep(unit, step, cwd !== '/' || Object.keys(all).length > 0, directories.owned)
    return stepOf(asRoot ? commandOf(step.words) : step.command, asRoot, step.mayFail, startMs)
  })
  const allSteps = [...directories.steps, ...before]
  const hasRootStep = allSteps.some(step => typeof step !== 'string' && step.as_root)
  // Root reads a file of variables for the service, unless the file is the user's own.
  const hasRootRead = paths.some(path => unit.host.writersOf(path).join() !== user)
  checkWriters(account, sources, unit.host, hasRootStep || hasRootRead ? 'root' : user)
  // A step of root gets no variables, and `checkRootStep` names one that uses their values.
  if (user === undefined) checkWriters(account, paths, unit.host)
  const listener = main && guessPort(account, main.line, main.words, all)
  const ignoresPipe = account.convert(unit.last('IgnoreSIGPIPE'), isTrue) ?? true
  const restart = restartOf(unit, main?.mayFail === true, ignoresPipe)
  return {
    command: main?.command,
    before: allSteps,
    cwd,
    user,
    no_new_privileges: privilegesOf(unit, user),
    ignore_sigpipe: ignoresPipe || undefined,
    env: withoutPort(env, listener?.port),
    env_file,
    mem_limit: memoryLimitOf(unit, restart.when !== 'never'),
    ...listener,
    ready: listener && startMs !== undefined ? { timeout: durationOf(startMs) } : undefined,
    restart,
    stop: {
      signal: account.convert(unit.last('KillSignal'), stopSignalOf),
      to: receiversOf(unit),
      timeout: durationOf(stopMs),
    },
  }
}

/**
 * Converts `MemoryMax=`, or its old name `MemoryLimit=`, to `mem_limit`.
 * @param isRestarted false if Muster never restarts the program
 */
function memoryLimitOf({ account, last }: Unit, isRestarted: boolean): string | undefined {
  const [old, current] = [last('MemoryLimit'), last('MemoryMax')]
  return account.convert(current ?? old, (value, line) => {
    if (value === '' || value === 'infinity') return undefined
    const [, number, unit = ''] = /^(\d+(?:\.\d+)?)\s*([KMGT]?)$/.exec(value) ?? []
    const mib = Math.ceil(Number(number) * 1024 ** (' KMGT'.indexOf(unit) - 2))
    const isSize = mib >= MEM_LIMIT_MIB_MIN
    if (!isSize)
      account.name(
        line,
        'behaviour',
        'The program gets no limit. Set `mem_limit` to a size such as 512m',
      )
    else if (!isRestarted)
      account.name(
        line,
        'behaviour',
        '`mem_limit` has no effect with `restart.when: never`. Change that',
      )
    else
      account.name(
        line,
        'none',
        'Muster replaces the program near this limit. The kernel does not kill it',
      )
    return isSize ? `${mib}m` : undefined
  })
}

function checkName(unit: Unit): void {
  const { account, path, prefix, instance, directories, host } = unit
  const line = account.take(isDefaultInstance).at(-1)
  const other = shell`muster import ${dirname(path)}/${prefix}@NAME.service`
  if (instance === '') account.name(path, 'refused', `This is a template. Name the instance: ${other}`)
  else if (line?.value === instance && line !== undefined)
    account.name(line, 'none', `Muster takes this instance. For another one: ${other}`)
  const better = directories.slice(0, directories.indexOf(resolve(dirname(path))))
  for (const rival of better.map(directory => `${directory}/${basename(path)}`)) {
    const text = host.readFile(rival)
    if (text !== undefined && text !== host.readFile(path))
      account.name(
        rival,
        'behaviour',
        text === ''
          ? 'The unit is masked, but Muster would start it'
          : `systemd reads this file, not ${path}. Import it instead`,
      )
  }
}

/**
 * Reports each way of starting that Muster does not support, such as `Type=forking`, socket activation
 * or a timer. Muster simply starts the program in the foreground.
 */
function checkActivation(unit: Unit): void {
  const { account, host, prefix, directories } = unit
  account.convert(unit.last('Type'), (type, line) => {
    if (/^notify(-reload)?$/.test(type))
      account.name(
        line,
        'none',
        'The program cannot tell Muster that it is ready. It counts as ready when its `port` opens, or else at once',
      )
    else if (type === 'dbus')
      account.name(
        line,
        'behaviour',
        'D-Bus cannot start a service of Muster, and Muster does not wait for this name',
      )
    else if (type === 'oneshot')
      throw new Refusal(
        'This is a job, not a server. Leave it to systemd. To run it once after each boot, write Type=exec in a copy of the unit',
      )
    else if (!/^(simple|exec|idle)$/.test(type))
      throw new Refusal(
        `Muster runs programs in the foreground only. In a drop-in or a copy, write Type=exec, and ${foregroundAdvice(unit.lines)}`,
      )
  })
  account.convert(unit.last('StandardInput'), input => {
    if (input === 'socket')
      throw new Refusal('Muster has no socket activation. Let the program open its port itself')
    if (input !== 'null')
      throw new Refusal('The standard input of a service is empty. Let the program read a file')
  })
  for (const [kind, advice] of Object.entries(TRIGGERS)) {
    const paths = directories.flatMap(directory =>
      [stemOf(unit), prefix, `${prefix}@`].map(name => `${directory}/${name}.${kind}`),
    )
    const found = paths.find(path => host.readFile(path) !== undefined)
    if (found !== undefined) account.name(found, 'behaviour', advice)
  }
}

const TRIGGERS = {
  socket:
    'Muster has no socket activation. The program must open its port itself. Disable this unit, too',
  timer: 'Muster has no timers, and starts the service at once. Leave such a job to systemd',
  path: 'Muster does not watch paths, and starts the service at once. Leave such a job to systemd',
}

function mainCommand(
  { account, path, lines }: Unit,
  [main, ...others]: readonly UnitCommand[],
): UnitCommand | undefined {
  for (const { line } of others)
    account.name(
      line,
      'refused',
      'A service has one command. To replace an earlier one, write an empty ExecStart= first',
    )
  const last = lines.findLast(({ section, key }) => section === 'Service' && key === 'ExecStart')
  // Any other line without a command has been refused already.
  if (main === undefined && /^[;\s]*$/.test(last?.value ?? ''))
    account.name(path, 'refused', 'This unit has no ExecStart=')
  return main
}

interface Owner {
  readonly user: string | undefined
  readonly group: string | undefined
}

function ownerOf(unit: Unit): Owner {
  const { account, host, path, expand } = unit
  const name = account.convert(unit.last('User'), (value, line) =>
    value === '' ? undefined : userOf(account, line, expand(value), host),
  )
  const known = host.findAccount(name ?? 'root')
  const user = name === 'root' ? undefined : name
  if (user === undefined && /\/systemd\/user\//.test(resolve(path)))
    account.name(
      path,
      'refused',
      "This is a user's unit, but the program would run as root. Add User= in a copy of it, and write out %h and %u",
    )
  account.convert(unit.last('DynamicUser'), (value, line) => {
    if (!isTrue(value)) return
    if (user === undefined || known === undefined)
      throw new Refusal(
        'Muster makes no users, and the program must not run as root. Make one (useradd --system), and name it in User=',
      )
    account.name(
      line,
      'behaviour',
      'The program runs as the user that exists, without the sandbox that this line brings',
    )
  })
  const group = account.convert(unit.last('Group'), (value, line) => {
    const given = expand(value)
    const gid = host.findGroup(given)
    const isPrimary = known === undefined ? given === name : gid === known.gid
    if (given !== '' && !isPrimary)
      account.name(
        line,
        'behaviour',
        'The program gets the groups of its user. Make this the first group of the user: usermod -g GROUP USER',
      )
    return given || undefined
  })
  return { user, group: group ?? (known === undefined ? user : String(known.gid)) }
}

function privilegesOf(unit: Unit, user: string | undefined): false | undefined {
  const line = unit.last('NoNewPrivileges')
  const isForbidden = unit.account.convert(line, isTrue) === true
  if (line !== undefined && isForbidden && user === undefined)
    unit.account.name(
      line,
      'behaviour',
      'Muster does this only for a service with a `user`. Set one, or `user: root`',
    )
  const isImplied = unit.lines.some(({ key }) => FORBIDS_PRIVILEGES.test(key))
  return user === undefined || isForbidden || isImplied ? undefined : false
}

function directoryOf(
  { account, host, expand }: Unit,
  line: FileLine,
  user = 'root',
): string | undefined {
  const given = expand(line.value.replace(/^-/, ''))
  if (given === '') return undefined
  const path = given === '~' ? host.findAccount(user)?.home : given
  if (path?.startsWith('/') !== true)
    throw new Refusal('Write an absolute path, or ~ for a user that this host has')
  if (!line.value.startsWith('-') || host.listDirectory(path) !== undefined) return path
  account.name(
    line,
    'none',
    'This directory is missing, so the program runs in /. If you make it later, change `cwd`',
  )
  return undefined
}

const DIRECTORIES = {
  Runtime: '/run',
  State: '/var/lib',
  Cache: '/var/cache',
  Logs: '/var/log',
  Configuration: '/etc',
}

/** Returns the steps that make the directories of `RuntimeDirectory=`, `StateDirectory=` and so on. */
function directoriesOf(unit: Unit, { user, group }: Owner) {
  const { account, expand } = unit
  const [steps, owned, variables]: [ReturnType<typeof stepOf>[], string[], Record<string, string>] = [
    [],
    [],
    {},
  ]
  const isKept = unit.last('RuntimeDirectoryPreserve')?.value.match(/^(yes|true)$/)
  for (const [kind, root] of Object.entries(DIRECTORIES)) {
    const mode = account.convert(unit.last(`${kind}DirectoryMode`), value => {
      if (!/^0?[0-7]{3,4}$/.test(value)) throw new Refusal('Write a mode such as 0750')
      return value
    })
    const pathsIn = (value: string, line: FileLine) => {
      const names = expand(value).split(/\s+/)
      if (names.some(name => !/^\w[\w.@-]*(\/\w[\w.@-]*)*\/?$/.test(name)))
        throw new Refusal('Muster makes only directories with plain names, and no links')
      if (kind === 'Runtime' && !isKept)
        account.name(
          line,
          'none',
          'A step in `before` makes this directory. Muster does not delete it after the end',
        )
      return names.map(name => resolve(root, name))
    }
    const paths = unit
      .list(`${kind}Directory`)
      .flatMap(line => account.convert(line, pathsIn) ?? [])
      .sort()
    if (paths.length > 0) variables[`${kind.toUpperCase()}_DIRECTORY`] = paths.join(':')
    for (const path of paths) {
      // Inside the user's directory, root would follow the user's links.
      const asRoot = !owned.some(parent => path.startsWith(`${parent}/`))
      const isOwned = user !== undefined && kind !== 'Configuration'
      const ids = isOwned && asRoot ? ['-o', user, '-g', group ?? user] : []
      // systemd leaves a directory for configuration as it is.
      const program = kind === 'Configuration' ? ['mkdir', '-p'] : ['install', '-d']
      steps.push(stepOf(commandOf([...program, '-m', mode ?? '755', ...ids, path]), asRoot))
      if (isOwned) owned.push(path)
    }
  }
  return { steps, owned, variables }
}

function stepOf(command: UnitCommand['command'], asRoot: boolean, mayFail = false, timeoutMs?: number) {
  const more = {
    ...(asRoot && { as_root: true }),
    ...(mayFail && { may_fail: true }),
    ...(timeoutMs && { timeout: durationOf(timeoutMs) }),
  }
  return typeof command === 'string' && Object.keys(more).length === 0 ? command : { command, ...more }
}

function checkRootStep(
  { account }: Unit,
  { line, words, hasVariables }: UnitCommand,
  losesSomething: boolean,
  owned: readonly string[],
): void {
  if (owned.some(path => words.some(word => word.includes(`${path}/`))))
    account.name(
      line,
      'refused',
      "Root would use a file that the service's user can replace. Let the user run this step",
    )
  else if (losesSomething || hasVariables)
    account.name(
      line,
      'behaviour',
      "A step of root runs in /, and without the service's variables. Their present values are put into its words. Check whether it needs more",
    )
}

/**
 * Reads the unit's timeouts for start and stop. `startMs` is undefined if the unit sets no start
 * timeout.
 */
function timeoutsOf(unit: Unit): { startMs: number | undefined; stopMs: number } {
  const { account } = unit
  const lines = account.take(
    ({ section, key }) => section === 'Service' && /^Timeout(Start|Stop)?Sec$/.test(key),
  )
  const read = (without: string) =>
    account.convert(
      lines.findLast(({ key }) => key !== without),
      (value, line) => {
        const ms = spanMsOf(value) || Number.POSITIVE_INFINITY
        if (ms > LONGEST_MS) account.name(line, 'none', 'Muster needs a limit, and takes 24 hours')
        if (ms > AGENT_STOP_MS && without === 'TimeoutStartSec')
          account.name(
            line,
            'none',
            "The agent's own unit waits only 180 s at its stop. If this service needs longer, raise TimeoutStopSec there: systemctl edit muster",
          )
        return Math.min(ms, LONGEST_MS)
      },
    )
  return { startMs: read('TimeoutStopSec'), stopMs: read('TimeoutStartSec') ?? TIMEOUT_MS }
}

function receiversOf(unit: Unit): 'all' | undefined {
  const line = unit.last('KillMode')
  if (line === undefined || /^(control-group|)$/.test(line.value)) return 'all'
  if (line.value !== 'mixed')
    unit.account.name(
      line,
      'behaviour',
      'When the program has ended, Muster kills the processes that it has left behind',
    )
  return undefined
}

/**
 * Converts `Restart=` and its related keys to the `restart` settings.
 * @param mayFail true if every exit of the command counts as a success
 */
function restartOf(unit: Unit, mayFail: boolean, ignoresPipe: boolean): ImportedSettings {
  const { account, path } = unit
  const line = unit.last('Restart')
  if (line === undefined)
    account.name(
      path,
      'none',
      'The unit has no Restart=, so the service stays down after a crash. To change that, remove `restart.when`',
    )
  const when =
    account.convert(line, (value, given) => {
      if (value === 'always' || (value === 'on-success' && mayFail)) return 'always'
      if (value === 'no' || (value === 'on-failure' && mayFail)) return 'never'
      if (value === 'on-failure') return value
      if (!/^on-(success|abnormal|abort|watchdog)$/.test(value))
        throw new Refusal('Write always, on-failure or no')
      const nearest = { 'on-success': 'always', 'on-watchdog': 'never' }[value] ?? 'on-failure'
      account.name(
        given,
        'behaviour',
        `Muster takes the nearest rule, \`restart.when: ${nearest}\`. List exit statuses that must end the service in \`restart.stop_on\``,
      )
      return nearest
    }) ?? 'never'
  if (
    line !== undefined &&
    when !== 'never' &&
    !unit.lines.some(({ key }) => key.startsWith('StartLimit'))
  )
    account.name(
      line,
      'none',
      'Unlike systemd, Muster does not give up after 5 quick failures. To let it, set `restart.quarantine_after`',
    )
  if (when === 'on-failure')
    account.name(
      path,
      'none',
      'Unlike systemd, Muster restarts the service if somebody else ends it with SIGHUP, SIGINT or SIGTERM. To change that, list the signal in `restart.success`',
    )
  const pause = account.convert(unit.last('RestartSec'), value => {
    if (spanMsOf(value) > LONGEST_MS) throw new Refusal('Write a pause of at most 24 hours')
    return spanMsOf(value)
  })
  const ends = (key: string) => unit.list(key).flatMap(each => account.convert(each, endsOf) ?? [])
  return {
    when: when === 'always' ? undefined : when,
    success: [...ends('SuccessExitStatus'), ...(ignoresPipe ? [] : ['SIGPIPE'])],
    stop_on: ends('RestartPreventExitStatus'),
    min: pause === undefined ? undefined : durationOf(Math.max(1, pause)),
    // Without a pause that grows, a service that fails at once would keep a processor busy.
    max: pause === undefined || pause < 1000 ? undefined : durationOf(pause),
  }
}
