/** The processes of a Procfile as services of Muster. */
import { dirname, resolve } from 'node:path'
import { parseEnvFile } from '../../../base/tools/index.ts'
import { LineAccount, type FileLine, row } from './account.ts'
import type { ImportHost, Imported, ImportedSettings, SourceFile } from '../imported.ts'
import {
  checkWriters,
  listenerIn,
  portIn,
  serviceName,
  userForFile,
  VARIABLE_NAME,
  type Variables,
} from './service-settings.ts'

const WEB_PORT = 3000
/** Foreman leaves this distance between the ports of two processes. */
const PORT_STEP = 100
const NO_PROCESS = row('', 'behaviour', 'This line is left out. Write it as NAME: COMMAND')

/** Takes over a Procfile, and `.env` beside it. Its process `web` gets requests. */
export function importProcfile({ path, text }: SourceFile, host: ImportHost): Imported {
  const cwd = resolve(dirname(path))
  const account = new LineAccount(linesOf(path, text))
  const variables = dotEnvOf(account, `${cwd}/.env`, host)
  if (host.readFile(`${cwd}/.foreman`) !== undefined)
    account.name(
      `${cwd}/.foreman`,
      'behaviour',
      'This file is not read. Put its port and its variables into .env, or change the services afterwards',
    )
  const lines = new Map<string, FileLine>()
  for (const line of account.take(({ key }) => key !== '')) {
    const earlier = lines.get(serviceName(line.key))
    if (earlier !== undefined)
      account.name(
        earlier,
        'behaviour',
        'This line is left out, because a later one has the same name. Rename one',
        `${earlier.key}: …`,
      )
    if (serviceName(line.key) !== line.key)
      account.name(line, 'none', `The service is called ${serviceName(line.key)}`, `${line.key}: …`)
    lines.set(serviceName(line.key), line)
  }
  const commands = new Map([...lines].map(([name, line]) => [name, inForeground(account, line)]))
  const release = commands.get('release') // Heroku runs it once for each new version
  commands.delete('release')
  const [first] = commands.keys()
  const ports = portsOf(commands, portIn(variables['PORT']) ?? WEB_PORT)
  const user = userForFile(account, path, host, 'none')
  if (user === undefined && Object.keys(variables).length > 0)
    checkWriters(account, [`${cwd}/.env`], host)
  const services = new Map<string, ImportedSettings>()
  for (const [name, line] of commands) {
    const listener = ports.get(name)
    const { PORT: _, ...others } = variables
    if (listener !== undefined)
      account.name(
        lines.get(name) as FileLine,
        'none',
        `It gets the port ${listener.port}, also as PORT, and is restarted if that port does not open. If this is wrong, change \`port\``,
        `${name}: …`,
      )
    services.set(name, {
      command: commandFor(line),
      release:
        release !== undefined && name === (commands.has('web') ? 'web' : first)
          ? commandFor(release)
          : undefined,
      cwd,
      user,
      env: listener === undefined ? variables : others,
      ...listener,
      pool: name === 'web' ? 'web' : undefined,
    })
  }
  if (release !== undefined)
    account.name(
      lines.get('release') as FileLine,
      'none',
      'This runs before each deploy (muster restart --all-hosts), not before the first start',
      'release: …',
    )
  if (first === undefined)
    account.name(path, 'refused', 'This file has no process. Write lines such as web: node app.js')
  else if (user === undefined)
    account.name(
      path,
      'none',
      "A Procfile names no user, so the services run as the agent's user. If that is root, set `user`",
    )
  return { services, differences: account.close(() => [NO_PROCESS]) }
}

function linesOf(path: string, text: string): FileLine[] {
  return text.split(/\r\n?|\n/).flatMap((raw, index) => {
    const [, key = '', value = ''] = /^\uFEFF?([\w-]+):\s*(\S.*)$/s.exec(raw) ?? []
    return /^\s*(#|$)/.test(raw) ? [] : { path, line: index + 1, section: '', key, value: value.trim() }
  })
}

function inForeground(account: LineAccount, line: FileLine): string {
  const [, command] = /^(.*[^&\\])&(\s+#[^"']*)?$/s.exec(line.value) ?? []
  if (command === undefined) return line.value
  account.name(
    line,
    'behaviour',
    'The & at the end is left out, because a service must run in the foreground. Remove it',
    `${line.key}: … &`,
  )
  return command.trim()
}

/**
 * Returns the command for a Procfile line. Heroku runs each line with Bash. Most lines also work in
 * `sh`, so only a line with Bash syntax is wrapped in `bash -c`.
 */
function commandFor(line: string): string | string[] {
  const needsBash =
    /(^|[;&|(] *)source |\[\[ |[<>]\(|&>|\$'|<<<|\{[^{} ]*,[^{} ]*\}|\$\{\w+(\/|:\d|\^|,)/.test(line)
  return needsBash ? ['bash', '-c', line] : line
}

/**
 * Assigns ports to processes. A port that is written in the process's command wins. Otherwise `web`, and
 * each process that uses `$PORT`, gets a free port, counted from `base`.
 */
function portsOf(commands: ReadonlyMap<string, string>, base: number) {
  const ports = new Map<string, { readonly port: number; readonly ip?: string }>()
  for (const [name, line] of commands) {
    const port = portIn(/(?:^|[\s;&])PORT=["']?(\d+)\b/.exec(line)?.[1])
    const named = listenerIn(line) ?? (port === undefined ? undefined : { port })
    if (named !== undefined) ports.set(name, named)
  }
  let port = base
  for (const name of new Set(['web', ...commands.keys()])) {
    const line = commands.get(name)
    if (line === undefined || ports.has(name) || (name !== 'web' && !/\$\{?PORT\b/.test(line))) continue
    const taken = new Set([...ports.values()].map(listener => listener.port))
    if (name !== 'web' && port === base) port += PORT_STEP
    while (taken.has(port)) port += PORT_STEP
    ports.set(name, { port })
  }
  return ports
}

/** Matches a line, or a variable whose quotes span several lines. */
const DOT_ENV_ENTRY =
  /^[ \t]*(?:export[ \t]+)?([\w.-]+)[ \t]*=[ \t]*("[^"]*"|'[^']*'|`[^`]*`)?(.*)$|^.+$/gm

function dotEnvOf(account: LineAccount, path: string, host: ImportHost): Variables {
  const text = host.readFile(path) ?? ''
  const variables = new Map<string, string>()
  for (const { 0: entry, 1: key = '', 2: inQuotes, 3: rest = '', index } of text.matchAll(
    DOT_ENV_ENTRY,
  )) {
    if (/^\s*(#|$)/.test(entry)) continue
    const line = { path, line: text.slice(0, index).split('\n').length, section: '', key, value: '' }
    const value = parseEnvFile(entry)[key]
    if (value === undefined || !VARIABLE_NAME.test(key)) {
      account.name(line, 'behaviour', 'This line is left out. Write it as NAME=value', '')
      continue
    }
    variables.set(key, value)
    const hasMore = inQuotes !== undefined && (!/^\s*(#|$)/.test(rest) || /\\[^n]/.test(inQuotes))
    if (hasMore || (inQuotes?.[0] !== "'" && /\$[{(A-Z_]/.test(value)))
      account.name(
        line,
        'behaviour',
        'Muster replaces no variables and no escapes in this value, but some tools do. Check it in `env`',
        `${key}=…`,
      )
  }
  if (variables.size > 0)
    account.name(
      path,
      'none',
      'Its variables are copied into `env`. Later changes of this file have no effect',
    )
  return Object.fromEntries(variables)
}
