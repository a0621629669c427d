import { dirname, resolve } from 'node:path'
import { groupBy } from '../base/index.ts'
import { bindStatus, parseStructure, SECTIONS, spansOf, unquoted } from '../haproxy/index.ts'
import { ImportError, type Imported, type Settings, type SourceFile } from './imported.ts'

interface Line {
  /** For messages, such as `/etc/haproxy/haproxy.cfg:41`. */
  readonly where: string
  readonly words: readonly string[]
  /** The text for the template, with the lines that are added below. */
  text: string
}

interface Section {
  readonly kind: string
  readonly name: string
  readonly head: Line
  /** The `defaults` from which it inherits settings. */
  readonly base: Section | undefined
  readonly lines: Line[]
  readonly servers: Line[]
  /** Number of conditions (`.if`) around the section. */
  readonly depth: number
  /** The place for members: the last server line, or the `.endif` below it. */
  end: { readonly line: Line; readonly depth: number } | undefined
}

/** Backends with the same servers share a pool, because a member joins only one. */
interface Pool {
  readonly name: string
  readonly backends: readonly Section[]
}

/**
 * Makes a template from a haproxy.cfg: the same text, and in each backend a loop over the members
 * of a pool.
 * @throws ImportError if all `bind` lines have conditions
 */
export function importHaproxy(file: SourceFile): Imported {
  const lines = linesOf(file)
  if (bindStatus(parseStructure(file.text)) === 'conditional')
    throw new ImportError(
      `${lines.find(({ words }) => words[0] === 'bind')?.where}: this bind line is under a condition ` +
        '(.if). Muster needs at least one without a condition',
    )
  const sections = sectionsOf(lines)
  const pools = poolsOf(sections.filter(({ servers }) => servers.some(isOnNetwork)))
  const notes = [...lines.flatMap(line => adaptLine(line, file.path)), ...missingVariables(lines)]
  notes.push(...lostLogs(lines))
  for (const section of sections) keepIdleConnections(section)
  for (const pool of pools) for (const backend of pool.backends) notes.push(...addLoop(backend, pool))
  return {
    template: lines.map(({ text }) => `${text}\n`).join(''),
    pools: new Map(pools.map(pool => [pool.name, settingsOf(pool)])),
    notes,
  }
}

function linesOf({ path, text }: SourceFile): Line[] {
  const lines = text
    .replace(/^\uFEFF/, '')
    .trimEnd()
    .split(/\r?\n/)
  return lines.map((line, index) => ({
    where: `${path}:${index + 1}`,
    words: spansOf(line).map(unquoted),
    text: escapeBraces(line),
  }))
}

/**
 * Writes `{{` so that Handlebars prints it. After a backslash, an empty comment is needed:
 * Handlebars would take the backslash as its own.
 */
export function escapeBraces(text: string): string {
  return text.replaceAll(/(\\*)\{\{/g, (_, backslashes: string) =>
    backslashes === '' ? '\\{{' : `${backslashes}\\{{!}}\\{{`,
  )
}

function sectionsOf(lines: readonly Line[]): Section[] {
  const sections: Section[] = []
  let depth = 0
  for (const line of lines) {
    const [keyword = ''] = line.words
    const section = sections.at(-1)
    if (keyword === '.if') depth++
    if (keyword === '.endif') depth--
    if (SECTIONS.has(keyword)) sections.push(newSection(line, sections, depth))
    else if (section !== undefined) addLine(section, line, depth)
  }
  return sections
}

function newSection(head: Line, above: readonly Section[], depth: number): Section {
  const [kind = '', ...words] = head.words
  const from = words.indexOf('from')
  const isBase = (other: Section) =>
    other.kind === 'defaults' && (from === -1 || other.name === words[from + 1])
  const base = kind === 'defaults' && from === -1 ? undefined : above.findLast(isBase)
  const name = from === 0 ? '' : (words[0] ?? '')
  return { kind, name, head, base, lines: [], servers: [], depth, end: undefined }
}

function addLine(section: Section, line: Line, depth: number): void {
  const [keyword = ''] = line.words
  section.lines.push(line)
  const isServer = keyword === 'server' || keyword === 'server-template'
  if (isServer && /^(backend|listen)$/.test(section.kind)) {
    section.servers.push(line)
    section.end = { line, depth }
  }
  const closesServer = keyword === '.endif' && (section.end?.depth ?? 0) > depth
  if (closesServer && depth >= section.depth) section.end = { line, depth }
}

/** Finds the last line that begins with these words, also among the inherited ones. */
function findSetting(section: Section | undefined, ...begin: readonly string[]): Line | undefined {
  if (section === undefined) return undefined
  const own = section.lines.findLast(({ words }) => begin.every((word, index) => words[index] === word))
  return own ?? findSetting(section.base, ...begin)
}

function isHttp(section: Section): boolean {
  return findSetting(section, 'mode')?.words[1] === 'http'
}

/** Changes lines that have another effect in Muster. @returns a note about each */
function adaptLine(line: Line, path: string): string[] {
  const [keyword, value = ''] = line.words
  if (keyword === 'default-path' && (value === 'config' || value === 'parent')) {
    const directory = resolve(dirname(path), value === 'parent' ? '..' : '.')
    line.text = line.text.replace(/\bdefault-path.*/, `default-path origin ${directory}`)
    return [
      `${line.where}: is now "default-path origin ${directory}", because HAProxy reads another file`,
    ]
  }
  if (keyword === 'load-server-state-from-file' && value !== 'none') {
    line.text = `# ${line.text.trim()}`
    return [`${line.where}: is now a comment, because Muster itself keeps the states of servers`]
  }
  return []
}

/** Finds variables that HAProxy gets from its environment. */
function missingVariables(lines: readonly Line[]): string[] {
  const settings = lines.filter(({ words }) => /^(pre)?setenv$/.test(words[0] ?? ''))
  const seen = new Set(settings.map(({ words }) => words[1]))
  return lines.flatMap(({ where, words }) =>
    [...words.join(' ').matchAll(/\$\{?([A-Za-z_]\w*)/g)].flatMap(([, name = '']) => {
      if (seen.has(name) || name.startsWith('HAPROXY_')) return []
      seen.add(name)
      return [`${where}: the agent needs the variable ${name} in its environment, as HAProxy had it`]
    }),
  )
}

/** Debian's haproxy.service mounts /dev/log into the chroot. Muster's HAProxy runs without it. */
function lostLogs(lines: readonly Line[]): string[] {
  const log = lines.find(({ words }) => words[0] === 'log' && words[1] === '/dev/log')
  if (log === undefined || !lines.some(({ words }) => words[0] === 'chroot')) return []
  return [
    `${log.where}: these logs no longer arrive, because /dev/log is not in the chroot. ` +
      'Write "log stdout len 4096 format raw local0" instead, and read them with: muster logs access',
  ]
}

/** Otherwise clients with an idle connection can lose a request when HAProxy is reloaded. */
function keepIdleConnections(section: Section): void {
  const { kind, head, lines } = section
  const option = ['option', 'idle-close-on-response'] as const
  if (!/^(frontend|listen)$/.test(kind) || !isHttp(section) || findSetting(section, ...option)) return
  head.text += `\n${indentOf(lines[0])}${option.join(' ')} # added: a reload loses no request`
}

function indentOf(line: Line | undefined): string {
  return /^[ \t]*/.exec(line?.text ?? '')?.[0] || '    '
}

function poolsOf(backends: readonly Section[]): Pool[] {
  const names = new Set<string>()
  const groups = groupBy(backends, ({ servers }) => servers.map(addressOf).sort().join(' '))
  return [...groups.values()].map(group => ({
    name: poolName(group[0]?.name ?? '', names),
    backends: group,
  }))
}

/** Makes a valid name, which no other pool has. */
function poolName(backend: string, taken: Set<string>): string {
  const valid = backend.replace(/[^A-Za-z0-9_-]+/g, '-').replace(/^[-_]+/, '') || 'pool'
  const candidates = [
    valid.slice(0, 48),
    ...Array.from(taken, (_, at) => `${valid.slice(0, 40)}-${at + 2}`),
  ]
  const name = candidates.find(candidate => !taken.has(candidate)) ?? valid
  taken.add(name)
  return name
}

function settingsOf({ backends: [backend] }: Pool): Settings {
  if (backend === undefined) return {}
  const port = /:(\d+)$/.exec(addressOf(sampleServer(backend)))?.[1]
  const path = checkPathOf(backend)
  return {
    ...(port === undefined ? {} : { port: Number(port) }),
    ...(isHttp(backend) ? {} : { mode: 'tcp' }),
    ...(path === undefined ? {} : { check: { http: path } }),
  }
}

/** Returns the path of a health check if the agent can send the same request. */
function checkPathOf(backend: Section): string | undefined {
  const words = findSetting(backend, 'option', 'httpchk')?.words.slice(2) ?? []
  const path = words.at(-1) ?? ''
  const isPlain = words.length === 1 || (words.length === 2 && /^(GET|HEAD)$/.test(words[0] ?? ''))
  const hasOtherPort = sampleServer(backend).words.includes('port')
  const isSame = isPlain && !hasOtherPort && findSetting(backend, 'http-check') === undefined
  return isSame && /^\/[\w./?=&%-]*$/.test(path) ? path : undefined
}

/** The server whose options members get: the first one that is not a backup. */
function sampleServer({ servers }: Section): Line {
  return (servers.find(({ words }) => !words.includes('backup')) ?? servers[0]) as Line
}

/** False for a unix socket. No member can join such a server. */
function isOnNetwork(server: Line): boolean {
  return !/^(unix@|abns@|sockpair@|\/)/.test(addressOf(server))
}

function addressOf({ words }: Line): string {
  return (words[0] === 'server' ? words[2] : words[3]) ?? ''
}

/** Adds the loop over members. @returns a note if the servers have different options */
function addLoop(backend: Section, pool: Pool): string[] {
  const sample = sampleServer(backend)
  const options = memberOptions(sample, backend, pool)
  const address = /:[^:\]]+$/.test(addressOf(sample)) ? '{{address}}' : '{{ip}}'
  const name = /^(\d+|true|false|null|undefined|this|else|as)$/.test(pool.name)
    ? `[${pool.name}]`
    : pool.name
  const others = backend.servers.filter(({ words }) => !words.includes('backup'))
  const isSame = others.every(server => memberOptions(server, backend, pool) === options)
  if (backend.end !== undefined)
    backend.end.line.text += `
{{#each pool.${name}.servers}}
${indentOf(sample)}server {{server}} ${address} ${options}
{{/each}}`
  const readable = options.replaceAll(/\{\{(\w+)\}\}/g, '…')
  return isSame ? [] : [`${sample.where}: members get the options of this server: ${readable}`]
}

/** Options of one server only, and what members have instead. Each has a value. */
const REPLACED: Readonly<Record<string, string>> = {
  cookie: 'cookie {{server}}',
  id: 'id {{id}}',
  addr: 'addr {{ip}}',
  redir: '',
  'init-addr': '', // these are for host names; members have IP addresses
  resolvers: '',
  'resolve-net': '',
  'resolve-opts': '',
  'resolve-prefer': '',
}

function memberOptions({ words, text }: Line, backend: Section, pool: Pool): string {
  const spans = spansOf(text).slice(words[0] === 'server' ? 3 : 4)
  const options: string[] = []
  for (let at = 0; at < spans.length; at++) {
    const span = spans[at] ?? ''
    const replacement = span === 'track' ? trackOption(spans[at + 1] ?? '', pool) : REPLACED[span]
    if (replacement !== undefined) at++ // skips the value
    if (!/^(backup|disabled|enabled)$/.test(span)) options.push(replacement ?? span)
  }
  const isSet = (option: string) =>
    options.includes(option) || findSetting(backend, 'default-server')?.words.includes(option) === true
  const isChecked = isSet('check') || options.some(option => /^(track |no-check)/.test(option))
  if (!isChecked) options.unshift('check')
  if (!isSet('weight')) options.push('weight {{weight}}')
  const isTracking = options.some(option => option.startsWith('track ')) // then it has no state of its own
  return options.filter(option => option !== '').join(' ') + (isTracking ? '' : '{{disabledOption}}')
}

/** A member can track its server in another backend only if that backend lists the same members. */
function trackOption(tracked: string, { backends }: Pool): string {
  const [name] = tracked.split('/')
  const hasMembers = tracked.includes('/') && backends.some(backend => backend.name === name)
  return hasMembers ? `track ${name}/{{server}}` : 'check'
}
