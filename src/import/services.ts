/** Systemd units, programs of supervisord, and Procfiles as services of Muster. */
import { basename, dirname, resolve } from 'node:path'
import { groupBy, parseEnvFile } from '../base/index.ts'
import { ImportError, type Imported, type ReadFile, type Service, type SourceFile } from './imported.ts'

/** A line `key=value`. */
interface Entry {
  /** For messages, such as `web.service:7`. */
  readonly where: string
  readonly section: string
  readonly key: string
  value: string
}

type Variables = Readonly<Record<string, string>>

/** Our names for the keys of systemd and supervisord. */
const KEYS: Readonly<Record<string, string>> = {
  ExecStart: 'command',
  WorkingDirectory: 'cwd',
  User: 'user',
  Environment: 'env',
  KillSignal: 'signal',
  TimeoutStopSec: 'timeout',
  directory: 'cwd',
  environment: 'env',
  stopsignal: 'signal',
  stopwaitsecs: 'timeout',
}
const TAKEN = /^(command|cwd|user|env|signal|timeout|EnvironmentFile|Type)$/
/** Keys that change nothing for the program, or for which Muster does the same. */
const IGNORED =
  /^(Group|Restart(Sec)?|Standard\w+|SyslogIdentifier|NotifyAccess|auto(re)?start|start(secs|retries)|exitcodes|priority|process_name|\w*std(out|err)\w*|\w+asgroup)$/

/**
 * Takes over a systemd unit. Its text can be the output of `systemctl cat`, with drop-ins.
 * @throws ImportError if the program runs in the background, or a file that it needs is missing
 */
export function importUnit(file: SourceFile, readFile: ReadFile): Imported {
  const unit = basename(file.path)
  const [, name = 'app', instance = ''] = /^(.+?)(?:@(.*))?\.service$/.exec(unit) ?? []
  const lines = entriesOf(file, last => last.endsWith('\\'))
  const entries = lines.filter(({ section }) => section === 'Service')
  for (const entry of entries)
    expand(entry, /%./g, { '%%': '%', '%n': unit, '%N': name, '%p': name, '%i': instance })
  const background = entries.find(
    ({ key, value }) => key === 'Type' && /^(forking|oneshot)$/.test(value),
  )
  if (background !== undefined)
    throw new ImportError(
      `${background.where}: Type=${background.value}: Muster runs programs in the foreground only`,
    )
  const files = entries.filter(({ key }) => key === 'EnvironmentFile')
  const copied = files.map(({ where, value }) => {
    const text = readFile(value.replace(/^-/, ''))
    if (text === undefined && !value.startsWith('-'))
      throw new ImportError(`${where}: cannot read ${value}`)
    return variablesIn(text ?? '', '\n') // unlike in `.env`, a `#` after a value is no comment
  })
  const service = serviceOf(entries, {
    separator: ' ',
    seconds: 90,
    variables: Object.assign({}, ...copied),
  })
  return {
    services: new Map([[name, service]]),
    stopCommands: [`systemctl disable --now ${unit}`],
    notes: files.map(
      ({ where }) => `${where}: these variables are copied; later changes there have no effect`,
    ),
  }
}

/** Takes over the programs of supervisord. @throws ImportError if a value is unknown */
export function importSupervisord(file: SourceFile): Imported {
  const lines = entriesOf(file, (_, line) => /^[ \t]+\S/.test(line))
  const services = new Map<string, Service>()
  const notes: string[] = []
  for (const [section, entries] of groupBy(lines, line => line.section)) {
    const [, name] = /^program:(.+)$/.exec(section) ?? []
    if (name === undefined && !/^(supervisor|unix_http|inet_http|rpcinterface|group:)/.test(section))
      notes.push(`${entries[0]?.where}: [${section}] is not imported`)
    if (name === undefined) continue
    const used = entries.filter(({ key }) => !IGNORED.test(key))
    for (const entry of used) {
      entry.value = entry.value.replace(/\s[;#].*$/, '') // a comment
      if (entry.key === 'command') entry.value = entry.value.replaceAll('$', '$$$$') // no variable
      const here = resolve(dirname(file.path))
      expand(entry, /%(\(\w+\)\w+|.)/g, { '%%': '%', '%(here)s': here, '%(program_name)s': name })
    }
    services.set(name, serviceOf(used, { separator: ',', seconds: 10, variables: {} }))
  }
  return { services, stopCommands: [`supervisorctl stop ${[...services.keys()].join(' ')}`], notes }
}

/** Takes over a Procfile, and `.env` beside it. Its process `web` gets requests. */
export function importProcfile({ path, text }: SourceFile, readFile: ReadFile): Imported {
  const cwd = resolve(dirname(path))
  const env = parseEnvFile(readFile(`${cwd}/.env`) ?? '')
  const services = new Map<string, Service>()
  for (const [, name = '', line = ''] of text.matchAll(/^([\w-]+):[ \t]*(.+)$/gm)) {
    const needsShell = /[;&|]|^(cd|export|source|\.|\w+=\S*) /.test(line) // Muster runs `exec LINE`
    const settings = { command: needsShell ? ['sh', '-c', line] : line, cwd }
    const { port = 3000, env: others } = portAndEnvOf(line, env)
    const more = name === 'web' ? { env: others, port, pool: 'web' } : { env }
    services.set(name, { settings: { ...settings, ...more }, without: [] })
  }
  const hasRelease = services.delete('release') // Heroku runs it once for each new version
  return {
    services,
    notes: [
      ...(hasRelease ? [`${path}: "release" is no service: run it when you deploy`] : []),
      ...(Object.keys(env).length > 0
        ? [
            `${cwd}/.env: its variables are copied into "env". Later changes of this file have no effect`,
          ]
        : []),
    ],
  }
}

/** @param isContinued tells whether a line belongs to the value above it */
function entriesOf(
  { path, text }: SourceFile,
  isContinued: (value: string, line: string) => boolean,
): Entry[] {
  const entries: Entry[] = []
  let section = ''
  for (const [index, line] of text.split(/\r?\n/).entries()) {
    if (/^\s*([;#]|$)/.test(line)) continue
    const last = entries.at(-1)
    const [, key, value = ''] = /^\s*(\w+)\s*=\s*(.*?)\s*$/.exec(line) ?? []
    if (last !== undefined && isContinued(last.value, line))
      last.value = `${last.value.replace(/\s*\\$/, '')} ${line.trim()}`
    else if (key !== undefined)
      entries.push({ where: `${path}:${index + 1}`, section, key: KEYS[key] ?? key, value })
    else section = /^\[(.+)\]/.exec(line)?.[1] ?? section
  }
  return entries
}

/** Puts in the values of placeholders such as `%i`. */
function expand(entry: Entry, placeholder: RegExp, values: Variables): void {
  entry.value = entry.value.replace(placeholder, found => {
    const value = values[found]
    if (value === undefined) throw new ImportError(`${entry.where}: write the value of ${found} there`)
    return value
  })
}

interface Format {
  /** Stands between two variables. */
  readonly separator: ' ' | ','
  /** How long a program can take to stop, if the file does not say it. */
  readonly seconds: number
  /** Variables from other files. */
  readonly variables: Variables
}

function serviceOf(entries: readonly Entry[], { separator, seconds, variables }: Format): Service {
  const valueOf = (name: string) => entries.findLast(({ key }) => key === name)?.value || undefined
  const command = valueOf('command')?.replace(/^[@:+!-]+/, '')
  if (command === undefined) throw new ImportError(`${entries[0]?.where}: this program has no command`)
  const assignments = entries.filter(({ key }) => key === 'env')
  const env = Object.assign(
    {},
    ...assignments.map(({ value }) => variablesIn(value, separator)),
    variables,
  )
  const timeout = Number.parseInt(valueOf('timeout') ?? '', 10) || seconds
  const signal = valueOf('signal')?.replace(/^(SIG)?/, 'SIG')
  const without = entries.filter(({ key }) => !TAKEN.test(key) && !IGNORED.test(key))
  return {
    settings: {
      command: forShell(command),
      cwd: valueOf('cwd')?.replace(/^-/, ''),
      user: valueOf('user'),
      ...portAndEnvOf(command, env),
      stop: { signal, timeout: timeout === 10 ? undefined : `${timeout}s` }, // 10 s is the default
    },
    without: without.map(({ key, value }) => `${key}=${value}`),
  }
}

/** Escapes what only a shell gives a meaning. `$NAME` is a variable, and `$$` is a dollar sign. */
function forShell(command: string): string {
  return command.replace(/"(?:\\.|[^"\\])*"|'[^']*'|\\.|\$\$|[;&|<>()*?~#`]/g, found =>
    found === '$$' || found.length === 1 ? `\\${found[0]}` : found,
  )
}

/** Reads variables as systemd and supervisord write them: `NAME=value NAME="a value" "NAME=a value"`. */
function variablesIn(text: string, separator: ' ' | ',' | '\n'): Variables {
  const plain = text.replace(/^\s*[#;].*$/gm, '').replace(/(^|\s)(["'])(\w+)=/g, '$1$3=$2')
  const pattern = new RegExp(`(\\w+)=(?:"((?:\\\\.|[^"\\\\])*)"|'([^']*)'|([^${separator}]*))`, 'g')
  const valueOf = ([, , double, single, bare = '']: RegExpExecArray) =>
    double?.replace(/\\(.)/g, '$1') ?? single ?? bare.trim()
  return Object.fromEntries([...plain.matchAll(pattern)].map(found => [found[1] ?? '', valueOf(found)]))
}

/**
 * Finds the port in the variable PORT, in an option such as `--port 8000`, or in an address.
 * @returns `env`: without PORT if there is a port, because the agent sets PORT to `port`
 */
function portAndEnvOf(command: string, env: Variables) {
  const option = /(?:^|\s)(?:-p|-\S*port)[ =](\d{2,5})(?=\s|$)/i.exec(command)?.[1]
  const address = /(?:^|[\s=])[\w.*[\]:]*:(\d{2,5})(?=\s|$)/.exec(command)?.[1]
  const port = Number(env['PORT'] ?? option ?? address)
  if (!(port > 0 && port < 65_536)) return { env }
  const { PORT: _, ...others } = env
  return { port, env: others }
}
