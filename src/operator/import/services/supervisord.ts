/** Converts the programs in a `supervisord.conf` to Muster services. */
import { dirname, resolve } from 'node:path'
import { shell } from '../../../base/tools/index.ts'
import {
  LineTracker,
  type OmissionRule,
  type FileLine,
  Refusal,
  createOmissionRule,
} from './line-tracker.ts'
import type { ImportHost, ImportResult, ImportedSettings, SourceFile } from '../imported.ts'
import {
  reportUnsafeFiles,
  toCommandSetting,
  expandWildcards,
  guessPort,
  toServiceName,
  parseStopSignal,
  chooseUserFromFileWriters,
  resolveUserName,
  type Variables,
  withoutRedundantPortVariable,
} from './service-settings.ts'
import {
  parseIniLines,
  parseBoolean,
  parseWholeNumber,
  parseVariables,
  expandPlaceholders,
  splitCommand,
} from './supervisord-file.ts'

const PROCESSES_MAX = 100
const SECONDS_MAX = 86_400

const UMASK = createOmissionRule(
  'umask',
  'behaviour',
  "The program inherits the agent's umask. To set a different one, start its `command` with: umask MASK && exec",
)

/** The keys that Muster recognizes but doesn't convert, grouped by the type of section. */
const LEFT_OUT: Readonly<Record<string, readonly OmissionRule[]>> = {
  program: [
    UMASK,
    createOmissionRule(
      'std(out|err)_(logfile|syslog|events_enabled)',
      'behaviour',
      "The output goes to the service's log instead. Read it with muster logs, or copy it with `log.ship`",
    ),
    createOmissionRule('priority', 'none', 'Muster starts and stops all services at the same time'),
    createOmissionRule(
      'startsecs',
      'none',
      'A service counts as started when its `port` opens, or immediately if it has no port',
    ),
    createOmissionRule(
      'killasgroup',
      'none',
      'When the program exits, Muster kills any processes that it left behind',
    ),
  ],
  group: [
    createOmissionRule('priority', 'none', 'Muster starts and stops all services at the same time'),
  ],
  supervisord: [
    UMASK,
    createOmissionRule(
      'minfds minprocs',
      'behaviour',
      "The programs inherit the agent's resource limits. To set different limits, start a `command` with prlimit",
    ),
  ],
  eventlistener: [
    createOmissionRule(
      '.+',
      'behaviour',
      "Muster does not send supervisord's events, so this listener is left out. `finish.command` runs every time a service exits",
    ),
  ],
  'fcgi-program': [
    createOmissionRule(
      '.+',
      'behaviour',
      'Muster does not open sockets for programs, so this program is left out. Make it open its own port',
    ),
  ],
}

/**
 * Matches the lines that can be dropped without telling the operator. These lines only affect
 * supervisord itself or its log files, or they request behavior that Muster has anyway.
 */
const IGNORABLE_LINE = new RegExp(
  `^(${[
    String.raw`(unix_http_server|inet_http_server|supervisorctl|rpcinterface:[^\]]*)\].+=.*`,
    String.raw`supervisord\](logfile\w*|loglevel|pidfile|nodaemon|silent|nocleanup|childlogdir|strip_ansi|identifier)=.*`,
    String.raw`(supervisord|program:[^\]]*)\]umask=0*22`,
    String.raw`program:[^\]]*\](redirect_stderr|std(out|err)_logfile_(maxbytes|backups))=.*`,
    String.raw`program:[^\]]*\]std(out|err)_logfile=(auto|none|/dev/(null|stdout|stderr|fd/[12]))`,
    String.raw`program:[^\]]*\](std(out|err)_(syslog|events_enabled)=false|killasgroup=true)`,
  ].join('|')})$`,
  'is',
)

interface ImportContext {
  readonly account: LineTracker
  readonly host: ImportHost
  /** Returns the user who probably started supervisord, or undefined for root. */
  readonly starter: () => string | undefined
  /**
   * Marks all lines with this key in the section as handled, and returns the last line, which is the
   * one that takes effect.
   */
  readonly last: (section: string, key: string) => FileLine | undefined
}

/** The settings that programs inherit from `[supervisord]`. */
interface Inherited {
  readonly user: string | undefined
  readonly cwd: string | undefined
  readonly env: Variables
}

/**
 * Converts supervisord's programs to services, including the programs in the files that `[include]`
 * lists.
 */
export function importSupervisord(file: SourceFile, host: ImportHost): ImportResult {
  const mainFileTracker = new LineTracker(parseIniLines(file))
  const included = mainFileTracker
    .consume(({ section, key }) => section === 'include' && key === 'files')
    .at(-1)
  const extraFiles =
    mainFileTracker.convert(included, (_, line) =>
      readIncludedFiles(createImportContext(mainFileTracker, file, host), line),
    ) ?? []
  const lines = [...mainFileTracker.consume(() => true), ...extraFiles.flatMap(parseIniLines)]
  const tracker = new LineTracker(
    lines.filter(({ section, key, value }) => !IGNORABLE_LINE.test(`${section}]${key}=${value}`)),
  )
  const context = createImportContext(tracker, file, host)
  const inherited = readInheritedSettings(context)
  const groups = readProgramGroups(tracker)
  const services = new Map<string, ImportedSettings>()
  const stopped = new Set<string>()
  for (const section of new Set(
    lines.map(line => line.section).filter(name => name.startsWith('program:')),
  )) {
    const program = section.slice('program:'.length).trim()
    const group = groups.get(program) ?? program
    const first = lines.find(line => line.section === section) as FileLine
    for (const [name, settings] of convertProgram(
      context,
      first,
      { program_name: program, group_name: group },
      inherited,
    )) {
      if (services.has(name))
        tracker.report(first, 'refused', `Two programs would be called ${name}. Rename one`)
      services.set(name, settings)
      stopped.add(`${group}:*`)
    }
  }
  const paths = [file, ...extraFiles].map(({ path }) => path)
  for (const user of new Set([...services.values()].map(({ user }) => user as string | undefined)))
    reportUnsafeFiles(tracker, paths, host, user)
  const differences = [
    ...mainFileTracker.reportUnhandled(() => []),
    ...tracker.reportUnhandled(({ section }) => findOmissionRules(section)),
  ]
  if (services.size === 0 && differences.every(({ effect }) => effect !== 'refused'))
    differences.push({
      path: file.path,
      line: undefined,
      text: '',
      effect: 'refused',
      advice: 'This file has no program that starts automatically',
    })
  const stop = shell`supervisorctl stop ${[...stopped]} # then remove these programs from the supervisord configuration, or they will start again at the next boot`
  return { services, stopCommands: [stop], secrets: tracker.secrets, differences }
}

function createImportContext(
  tracker: LineTracker,
  { path }: SourceFile,
  host: ImportHost,
): ImportContext {
  return {
    account: tracker,
    host,
    starter: () => chooseUserFromFileWriters(tracker, path, host),
    last: (section, key) =>
      tracker.consume(line => line.section === section && line.key === key).at(-1),
  }
}

function findOmissionRules(section: string): readonly OmissionRule[] {
  return Object.entries(LEFT_OUT).find(([kind]) => section.split(':')[0] === kind)?.[1] ?? []
}

function readIncludedFiles(context: ImportContext, line: FileLine): SourceFile[] {
  const { account, host } = context
  const patterns = expandLineValue(line, host, resolveEnvPlaceholders(context, line, {}))
    .split(/\s+/)
    .filter(Boolean)
  return patterns.flatMap(pattern => {
    const paths = expandWildcards(resolve(dirname(line.path), pattern), host)
    const files = paths.flatMap(path => {
      const text = host.readFile(path)
      return text === undefined ? [] : { path, text }
    })
    if (files.length === 0) account.report(line, 'none', `No file matches ${pattern}`)
    return files
  })
}

function expandLineValue(
  { path, value }: FileLine,
  host: ImportHost,
  values: Readonly<Record<string, string | number>>,
): string {
  return expandPlaceholders(value, {
    here: resolve(dirname(path)),
    host_node_name: host.name,
    ...values,
  })
}

/**
 * Returns the values for the `%(ENV_NAME)s` placeholders in a line. supervisord inherits these
 * environment variables from the user who starts it, so Muster can't know them. Unless the file sets a
 * variable, Muster assumes its usual value and asks the operator to accept that guess.
 * @param fileVariables the environment variables that the file sets
 */
function resolveEnvPlaceholders(
  { account, host, starter }: ImportContext,
  line: FileLine,
  fileVariables: Variables,
): Variables {
  const values = new Map<string, string>()
  for (const [found, name = ''] of line.value.matchAll(/%\(ENV_(\w+)\)s/g)) {
    const isGiven = Object.hasOwn(fileVariables, name)
    const value = isGiven ? fileVariables[name] : guessVariableValue(name, starter() ?? 'root', host)
    if (value === undefined) continue
    values.set(`ENV_${name}`, value)
    const advice = `Muster replaces ${found} with ${value}, which is a guess. If the variable had a different value in supervisord's environment, use that value instead`
    if (isGiven) account.secrets.push(value)
    else account.report(line, 'behaviour', advice)
  }
  return Object.fromEntries(values)
}

function guessVariableValue(name: string, user: string, host: ImportHost): string | undefined {
  if (name === 'HOME') return host.findAccount(user)?.home
  if (name === 'PATH') return '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'
  return /^(USER|LOGNAME)$/.test(name) ? user : undefined
}

function readInheritedSettings(context: ImportContext): Inherited {
  const { account, host, last } = context
  const read = <T>(key: string, convert: (value: string, line: FileLine) => T) =>
    account.convert(last('supervisord', key), (_, line) =>
      convert(expandLineValue(line, host, resolveEnvPlaceholders(context, line, {})), line),
    )
  return {
    user: read('user', (value, line) => resolveUserName(account, line, value, host)),
    cwd: read('directory', requireAbsolutePath),
    env: read('environment', parseVariables) ?? {},
  }
}

/**
 * Maps each program to its supervisord group. Muster has no groups, but the `supervisorctl stop`
 * command that the import suggests needs their names.
 */
function readProgramGroups(tracker: LineTracker): Map<string, string> {
  const lines = tracker.consume(
    ({ section, key }) => section.startsWith('group:') && key === 'programs',
  )
  return new Map(
    lines.flatMap(({ section, value }) =>
      value.split(',').map(name => [name.trim(), section.slice('group:'.length)] as const),
    ),
  )
}

/**
 * Converts a program to services, one for each of its processes.
 * @param first the first line of the program's section
 */
function convertProgram(
  context: ImportContext,
  first: FileLine,
  names: { readonly program_name: string; readonly group_name: string },
  inherited: Inherited,
): [string, ImportedSettings][] {
  const { account, host } = context
  const { section } = first
  const last = (key: string) => context.last(section, key)
  const read = <T>(
    line: FileLine | undefined,
    convert: (value: string, line: FileLine) => T,
    numbers = {},
    env = inherited.env,
  ) =>
    account.convert(line, (_, given) => {
      const values = { ...names, ...numbers, ...resolveEnvPlaceholders(context, given, env) }
      return convert(expandLineValue(given, host, values), given)
    })
  const autostart = last('autostart')
  if (autostart !== undefined && read(autostart, parseBoolean) === false) {
    account.consume(line => line.section === section)
    account.report(
      autostart,
      'none',
      `The program ${names.program_name} is left out, because it has autostart turned off and Muster would start it automatically. Continue to start it manually`,
    )
    return []
  }
  const [command, environment, directory, processName] = [
    'command',
    'environment',
    'directory',
    'process_name',
  ].map(last)
  if (command === undefined)
    account.report(first, 'refused', `The program ${names.program_name} has no command`)
  const numprocs = read(last('numprocs'), value => parseWholeNumber(value, 1, PROCESSES_MAX)) ?? 1
  const start = read(last('numprocs_start'), value => parseWholeNumber(value, 0, 1e6)) ?? 0
  const userLine = last('user')
  const name =
    read(userLine, (value, line) => resolveUserName(account, line, value, host)) ??
    inherited.user ??
    context.starter()
  const user = name === 'root' ? undefined : name
  if (userLine !== undefined && user !== undefined)
    account.report(
      userLine,
      'none',
      'Unlike supervisord, Muster also sets HOME, USER and LOGNAME for this user',
    )
  const timeout = read(last('stopwaitsecs'), value => parseWholeNumber(value, 0, SECONDS_MAX))
  const stop = {
    signal: read(last('stopsignal'), value => parseStopSignal(value.toUpperCase())),
    to: read(last('stopasgroup'), parseBoolean) === true ? 'all' : undefined,
    timeout: timeout === undefined ? undefined : `${timeout}s`, // supervisord and Muster both default to 10 s
  }
  const restart = convertRestartSettings(account, first, last, read)
  const ports = new Set<number>()
  return Array.from({ length: numprocs }, (_, index) => {
    const numbers = { process_num: start + index, numprocs }
    const programVariables = read(environment, parseVariables, numbers) ?? {}
    const env = { ...inherited.env, ...programVariables }
    const words = read(command, splitCommand, numbers, env) ?? []
    // If several processes share a port, only the first process gets the `port` setting and is checked
    // on that port.
    const guessed = command && guessPort(account, command, words, env)
    const listener =
      numprocs > 1 && guessed !== undefined && ports.has(guessed.port) ? undefined : guessed
    if (listener !== undefined) ports.add(listener.port)
    const given = read(processName, value => value, numbers, env) ?? ''
    const fallback =
      numprocs === 1 ? names.program_name : `${names.program_name}-${numbers.process_num}`
    const isOwnName =
      given.includes(names.program_name) &&
      (numprocs === 1 || processName?.value.includes('%(process_num)') === true)
    const settings = {
      command: toCommandSetting(words),
      cwd: read(directory, requireAbsolutePath, numbers, env) ?? inherited.cwd ?? '/',
      user,
      no_new_privileges: user === undefined ? undefined : false,
      ignore_sigpipe: true, // Python ignores SIGPIPE, and supervisord's child processes inherit that
      env: withoutRedundantPortVariable(env, listener?.port),
      ...listener,
      restart,
      stop,
    }
    return [toServiceName(isOwnName ? given : fallback), settings]
  })
}

function convertRestartSettings(
  tracker: LineTracker,
  first: FileLine,
  last: (key: string) => FileLine | undefined,
  read: <T>(line: FileLine | undefined, convert: (value: string) => T) => T | undefined,
): ImportedSettings {
  const always = read(last('autorestart'), value =>
    /^unexpected$/i.test(value) ? undefined : parseBoolean(value),
  )
  const expected = read(last('exitcodes'), value =>
    value.split(',').map(code => parseWholeNumber(code, 0, 255)),
  ) ?? [0]
  const success = expected.filter(status => status !== 0)
  // Ignore `startretries` for a program that is never restarted.
  const retries =
    always === false
      ? undefined
      : read(last('startretries'), value => parseWholeNumber(value, 0, 999_999))
  if (always === false) {
    const line = last('startretries')
    if (line !== undefined)
      tracker.report(
        line,
        'behaviour',
        'With `restart.when: never`, Muster does not retry a failed start. To enable retries, use on-failure',
      )
    return { when: 'never', success }
  }
  if (retries === undefined)
    tracker.report(
      first.path,
      'none',
      'Unlike supervisord, Muster does not give up after 4 quick failures. To make it give up, set `restart.quarantine_after`',
    )
  const seconds =
    retries === undefined
      ? undefined
      : (read(last('startsecs'), value => parseWholeNumber(value, 0, SECONDS_MAX)) ?? 1)
  return {
    success,
    stop_on: always === true ? undefined : expected,
    // `min` is 1 s because supervisord waits 1 s, 2 s, 3 s and so on between retries.
    ...(retries !== undefined && { min: '1s', stable: `${seconds}s`, quarantine_after: retries + 1 }),
  }
}

function requireAbsolutePath(path: string): string {
  if (!/^\/.*$/.test(path)) throw new Refusal('Use an absolute path')
  return path
}
