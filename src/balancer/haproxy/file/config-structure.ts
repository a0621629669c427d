import { isIP, SocketAddress } from 'node:net'
import { memoize } from '../../../base/tools/index.ts'
import { SECTIONS } from '../config/sections.ts'

/** The settings of a server that it can inherit from `default-server` lines. */
interface Inherited {
  readonly backup: boolean
  readonly disabled: boolean
  readonly checked: boolean
  /** True if the server has an `agent-check`, through which it can report its weight to HAProxy. */
  readonly agentChecked: boolean
}

export interface ServerLine extends Inherited {
  readonly name: string
  /** `backend/server`. */
  readonly key: string
  /**
   * The IP address, in the form that HAProxy prints it. Undefined for a host name or a socket path,
   * which is kept in `rest` instead.
   */
  readonly ip: string | undefined
  readonly port: number | undefined
  /**
   * The IP address of a server whose line has no fixed port. HAProxy then connects to the same port
   * that the client used, plus an optional offset.
   */
  readonly ipWithoutPort: string | undefined
  readonly weight: number | undefined
  readonly maxconn: number | undefined
  /** The `backend/server` whose health state this server tracks. */
  readonly track: string | undefined
  /** The remaining words of the line: the settings that only a reload can change. */
  readonly rest: string
}

export interface Section {
  /**
   * For example `frontend www`. Duplicate titles are numbered, so the second `defaults` section is
   * `defaults (2)`.
   */
  readonly title: string
  /** The section's lines, except for the `server` lines outside any `.if`, which are in `servers`. */
  readonly lines: readonly string[]
  /** The servers of a `backend` or `listen` section, which runtime commands can change. */
  readonly servers: readonly ServerLine[]
  /** Servers inside an `.if`. Only HAProxy knows which of them exist. */
  readonly conditionalServers: readonly ServerLine[]
  /**
   * The value of `dynamic-cookie-key`. Undefined if there is none, or if runtime commands can't change
   * it.
   */
  readonly cookieKey: string | undefined
}

/** The parsed sections of HAProxy's configuration file, in order. */
export type ConfigStructure = readonly Section[]

/**
 * The placeholder title for lines that come before the first section. Such lines are either conditions,
 * or lines that HAProxy rejects.
 */
const PREAMBLE_TITLE = 'above all sections'

/**
 * Caches the parsed server lines from earlier versions of the file. The outer key is the section's
 * title plus its inherited settings, and the inner key is the line's text.
 */
export type LineCache = Map<string, Map<string, ServerLine>>

/**
 * Parsed backends, keyed by title. `inherited` records the settings that each backend inherited from
 * `defaults`.
 */
type Backends = Map<
  string,
  { readonly text: string; readonly inherited: string; readonly draft: Draft }
>

/**
 * Caches the backends of the last parsed file. With 35 pools, reparsing them took a seventh of the
 * agent's time during a deploy.
 */
let lastBackends: Backends = new Map()

/**
 * Parses an HAProxy configuration, and never throws. Two texts that parse to the same structure have
 * the same effect in HAProxy.
 * @param cache the parsed server lines from earlier versions of the file. New lines are added to it.
 */
export function parseStructure(text: string, cache: LineCache = new Map()): ConfigStructure {
  const parser = new Parser(cache)
  const [head = '', ...rest] = text.split('\nbackend ')
  for (const line of head.split('\n')) parser.readLine(line)
  for (const backend of rest) parser.readBackend(backend, lastBackends)
  lastBackends = parser.backends
  return parser.sections()
}

/** A section that the parser is still reading. */
interface Draft {
  readonly title: string
  readonly canHaveServers: boolean
  readonly lines: string[]
  readonly servers: ServerLine[]
  readonly conditionalServers: ServerLine[]
  /**
   * The value of each `dynamic-cookie-key` line. A line inside an `.if` is stored as an empty string.
   */
  readonly cookieKeys: string[]
  /** The settings that the next server line inherits. */
  inherited: Inherited
  /**
   * The cached server lines of this section. The `LineCache` has one such map for each combination of
   * section title and inherited settings.
   */
  cache: Map<string, ServerLine>
  /** The finished section, once parsing is complete. */
  section?: Section
}

const NOTHING_INHERITED: Inherited = {
  checked: false,
  agentChecked: false,
  disabled: false,
  backup: false,
}

class Parser {
  readonly backends: Backends = new Map()
  readonly #cache: LineCache
  readonly #drafts: Draft[] = []
  readonly #titleCounts = new Map<string, number>()
  readonly #defaultsByName = new Map<string, Draft>()
  /**
   * The most recent `defaults` section. Sections inherit from it unless they name a different one with
   * `from`.
   */
  #defaults: Draft | undefined
  /** How many `.if` blocks enclose the current line. A block may span several sections. */
  #openConditions = 0

  constructor(cache: LineCache) {
    this.#cache = cache
  }

  /**
   * Parses a backend, or reuses the result from `earlier` if the backend is unchanged.
   * @param text the text after the keyword `backend`, up to the next such keyword
   */
  readBackend(text: string, earlier: Backends): void {
    const name = text.slice(0, text.indexOf('\n'))
    const title = `backend ${name}`
    const isPlain =
      /^[\w.-]+$/.test(name) && this.#openConditions === 0 && !this.#titleCounts.has(title)
    const inherited = JSON.stringify(this.#defaults?.inherited ?? null)
    const cached = earlier.get(title)
    if (isPlain && cached?.text === text && cached.inherited === inherited) {
      this.#titleCounts.set(title, 1)
      this.backends.set(title, cached)
      return void this.#drafts.push(cached.draft)
    }
    // Copy `text`, which would otherwise keep the whole file in memory.
    const copy = Buffer.from(text).toString()
    const count = this.#drafts.length
    for (const line of `backend ${copy}`.split('\n')) this.readLine(line)
    const [draft, other] = this.#drafts.slice(count)
    if (isPlain && draft !== undefined && other === undefined && this.#openConditions === 0)
      this.backends.set(draft.title, { text: copy, inherited, draft })
  }

  readLine(line: string): void {
    const section = this.#drafts.at(-1)
    const isConditional = this.#openConditions > 0
    const cached = isConditional ? undefined : section?.cache.get(line)
    if (cached !== undefined) return void section?.servers.push(cached)
    const { words, quoted } = splitWords(line)
    const [keyword] = words
    if (keyword === undefined) return
    if (SECTIONS.has(keyword)) return void this.#beginSection(words, quoted)
    const draft = section ?? this.#beginSection([PREAMBLE_TITLE], [])
    if (keyword === 'server' && words.length >= 3 && draft.canHaveServers) {
      // Copy `line`, which would otherwise keep the whole file in memory.
      const copy = Buffer.from(line).toString()
      const server = parseServer(splitWords(copy), draft)
      if (!isConditional) {
        draft.cache.set(copy, server)
        return void draft.servers.push(server)
      }
      draft.conditionalServers.push(server) // also added to `lines` below, because changing it needs a reload
    }
    draft.lines.push(joinWords(words, quoted) + positionComment(keyword, draft.servers))
    if (keyword === '.if') this.#openConditions++
    else if (keyword === '.endif') this.#openConditions = Math.max(0, this.#openConditions - 1)
    else if (keyword === 'default-server') {
      draft.inherited = applyServerOptions(words, draft.inherited, isConditional)
      draft.cache = this.#getLineCache(draft)
    } else if (keyword === COOKIE_KEY)
      draft.cookieKeys.push(isConditional ? '' : joinWords(words.slice(1), quoted))
  }

  #beginSection(words: readonly string[], quoted: readonly string[]): Draft {
    const [kind = '', name] = words
    const title = joinWords(words, quoted)
    const count = (this.#titleCounts.get(title) ?? 0) + 1
    this.#titleCounts.set(title, count)
    const heading = {
      title: count === 1 ? title : `${title} (${count})`,
      inherited: this.#resolveInheritedDefaults(words),
    }
    const draft = {
      canHaveServers: kind === 'backend' || kind === 'listen',
      lines: [],
      servers: [],
      conditionalServers: [],
      cookieKeys: [],
      cache: this.#getLineCache(heading),
      ...heading,
    }
    this.#drafts.push(draft)
    if (kind !== 'defaults') return draft
    this.#defaults = draft
    if (name !== undefined && !isUnnamedDefaultsFrom(words)) this.#defaultsByName.set(name, draft)
    return draft
  }

  /**
   * Returns the settings that a section inherits. With `from NAME`, they come from that `defaults`
   * section. Without `from`, they come from the last `defaults` section, unless the section is itself a
   * `defaults`.
   */
  #resolveInheritedDefaults(words: readonly string[]): Inherited {
    const [keyword, name = ''] = words.slice(isUnnamedDefaultsFrom(words) ? 1 : 2) // after the section's name
    if (keyword === 'from') return this.#defaultsByName.get(name)?.inherited ?? NOTHING_INHERITED
    return (words[0] === 'defaults' ? undefined : this.#defaults?.inherited) ?? NOTHING_INHERITED
  }

  #getLineCache({ title, inherited }: Pick<Draft, 'title' | 'inherited'>): Map<string, ServerLine> {
    const key = `${title} ${inherited.checked} ${inherited.agentChecked} ${inherited.disabled} ${inherited.backup}`
    const cache = this.#cache.get(key) ?? new Map<string, ServerLine>()
    this.#cache.set(key, cache)
    return cache
  }

  sections(): ConfigStructure {
    return this.#drafts.map(draft => {
      if (draft.section !== undefined) return draft.section
      const { title, lines, servers, conditionalServers, canHaveServers, cookieKeys, cache } = draft
      if (cache.size > 2 * servers.length) cache.clear() // most cached lines are from old versions of the file
      const hasOneKey = canHaveServers && cookieKeys.length === 1
      const cookieKey = hasOneKey ? cookieKeys.find(key => PLAIN_KEY.test(key)) : undefined
      draft.section = { title, lines, servers, conditionalServers, cookieKey }
      return draft.section
    })
  }
}

/** Returns true for a section header without a name, such as `defaults from common`. */
function isUnnamedDefaultsFrom([kind, ...words]: readonly string[]): boolean {
  return kind === 'defaults' && words[0] === 'from' && words.length === 2
}

/**
 * Returns a suffix that records a line's position, such as ` # below slot1`. Only `default-server` lines
 * and conditions get one, because they affect only the servers below them.
 */
function positionComment(keyword: string, servers: readonly ServerLine[]): string {
  const above = servers.at(-1)
  const isPositionRelevant = keyword === 'default-server' || keyword.startsWith('.')
  return isPositionRelevant && above !== undefined ? ` # below ${above.name}` : ''
}

/**
 * Returns the configuration text with `disabled` added to the lines of the given servers.
 * @param servers for example `web/slot1`
 */
export function withDisabledServers(text: string, servers: readonly string[]): string {
  if (servers.length === 0) return text
  const disabled = new Set(servers)
  let backend = ''
  const lines = text.split('\n').map(line => {
    const [, keyword = '', title = ''] = /^[ \t]*([^ \t\r]+)[ \t]*([^ \t\r]*)/.exec(line) ?? []
    if (SECTIONS.has(keyword)) backend = keyword === 'backend' || keyword === 'listen' ? title : ''
    // `disabled` has to be inserted after the server's name and address.
    const [, start = '', name = ''] = /^([ \t]*server[ \t]+([^ \t\r]+)[ \t]+[^ \t\r]+)/.exec(line) ?? []
    return disabled.has(`${backend}/${name}`) ? `${start} disabled${line.slice(start.length)}` : line
  })
  return lines.join('\n')
}

/** Maps each `backend/server` to its parsed line. Servers inside an `.if` are omitted. */
export const serverLines = memoize((structure: ConfigStructure): ReadonlyMap<string, ServerLine> => {
  const lines = new Map<string, ServerLine>()
  for (const { servers } of structure) for (const line of servers) lines.set(line.key, line)
  return lines
})

/** Returns `web` for the server `web/slot1`. */
export function backendOf(server: string): string {
  return server.slice(0, server.indexOf('/'))
}

/** Returns `web` for the section `backend web`. */
export function sectionName(title: string): string {
  return title.split(' ')[1] ?? ''
}

/**
 * Determines whether clients can connect, that is, whether a client-facing frontend has a `bind` line.
 * @returns `conditional` if that depends on how the `.if` conditions evaluate, and otherwise `always`
 *   or `never`
 */
export function classifyBinds(structure: ConfigStructure): 'always' | 'conditional' | 'never' {
  const keywords = structure.flatMap(({ title, lines }) => {
    const isFrontend = FRONTEND_FOR_CLIENTS.test(title) && !lines.includes('disabled')
    return lines
      .map(line => line.split(' ', 1)[0] ?? '')
      .filter(keyword => CONDITIONS.has(keyword) || (isFrontend && keyword === 'bind'))
  })
  let outline = keywords.join(' ') // for example `.if bind .else bind .endif`
  if (!outline.includes('bind')) return 'never'
  while (INNERMOST_IF.test(outline))
    outline = outline.replace(INNERMOST_IF, (_, branches: string) =>
      bindsInAllBranches(branches) ? 'bind' : '',
    )
  const [unconditional = ''] = outline.split('.if', 1) // any `.if` that remains has no matching `.endif`
  return unconditional.includes('bind') ? 'always' : 'conditional'
}

const FRONTEND_FOR_CLIENTS = /^(?:frontend|listen) (?!muster-(?:stats$|tarpit$|old-workers\.))/
const CONDITIONS = new Set(['.if', '.elif', '.else', '.endif'])
const INNERMOST_IF = /\.if((?: (?!\.if|\.endif)\S+)*) \.endif/

function bindsInAllBranches(branches: string): boolean {
  return (
    branches.includes('.else') &&
    branches.split(/\.elif|\.else/).every(branch => branch.includes('bind'))
  )
}

/**
 * Returns the addresses that HAProxy listens on. `transparent` addresses are omitted, because HAProxy
 * can listen on them before they are assigned to this host.
 */
export function listBindAddresses(structure: ConfigStructure): string[] {
  const lines = structure.flatMap(section => section.lines.filter(line => line.startsWith('bind ')))
  const words = lines.map(line => line.split(' ')).filter(line => !line.includes('transparent'))
  return words.flatMap(([, addresses = '']) => addresses.split(','))
}

/**
 * Maps each backend to its `dynamic-cookie-key`. Leaves out keys that the runtime socket cannot change.
 */
export function cookieKeys(structure: ConfigStructure): Map<string, string> {
  const keys = new Map<string, string>()
  for (const { title, cookieKey } of structure)
    if (cookieKey !== undefined) keys.set(sectionName(title), cookieKey)
  return keys
}

const COOKIE_KEY = 'dynamic-cookie-key'
/** Matches a cookie key that HAProxy's runtime socket accepts as a single word. */
const PLAIN_KEY = /^[A-Za-z0-9_.-]{1,128}$/

/**
 * Applies the options of a `default-server` or `server` line to the inherited settings. Because HAProxy
 * may skip a `default-server` line inside an `.if`, such a line can turn `checked` off but not on.
 * Otherwise, Muster could wait for a health check that never runs.
 */
function applyServerOptions(
  words: readonly string[],
  inherited: Inherited,
  isConditional = false,
): Inherited {
  const checked = isOptionEnabled(words, 'check') ?? inherited.checked
  const agentChecked = isOptionEnabled(words, 'agent-check') ?? inherited.agentChecked
  const state = words.findLast(word => word === 'disabled' || word === 'enabled')
  const disabled = state === undefined ? inherited.disabled : state === 'disabled'
  const backup = isOptionEnabled(words, 'backup') ?? inherited.backup
  if (!isConditional) return { checked, agentChecked, disabled, backup }
  return {
    backup: inherited.backup && backup,
    disabled: inherited.disabled || disabled,
    checked: inherited.checked && checked,
    // HAProxy may or may not apply a line inside an `.if`, so assume that the server has an
    // `agent-check` if it would have one in either case.
    agentChecked: inherited.agentChecked || agentChecked,
  }
}

function isOptionEnabled(
  words: readonly string[],
  setting: 'check' | 'agent-check' | 'backup',
): boolean | undefined {
  const last = words.findLast(word => word === setting || word === `no-${setting}`)
  return last === undefined ? undefined : last === setting
}

function parseServer({ words, quoted }: SplitLine, { title, inherited }: Draft): ServerLine {
  const [, name = '', address = ''] = words
  const key = `${sectionName(title)}/${name}`
  const { ip, port } = parseAddress(address)
  const rest = ip === undefined ? [address] : [] // collects what only a reload can change, such as a host name
  const amounts: Record<'weight' | 'maxconn', number | undefined> = {
    weight: undefined,
    maxconn: undefined,
  }
  let track: string | undefined
  for (let i = 3; i < words.length; i++) {
    const [word = '', value = ''] = words.slice(i, i + 2)
    if (word === 'track') track = value // both words are also kept in `rest`
    if (word === 'disabled') continue
    if ((word === 'weight' || word === 'maxconn') && isValidWeightOrMaxconn(word, value)) {
      amounts[word] = Number(value)
      i++ // skips the value
    } else rest.push(word)
  }
  const settings = applyServerOptions(words.slice(3), inherited)
  const ipWithoutPort = ip === undefined ? parseIpWithoutPort(address) : undefined
  return {
    name,
    key,
    ip,
    port,
    ipWithoutPort,
    ...amounts,
    track,
    ...settings,
    rest: joinWords(rest, quoted),
  }
}

/** Returns true if HAProxy's runtime socket accepts the value as a weight or `maxconn`. */
function isValidWeightOrMaxconn(kind: 'weight' | 'maxconn', value: string): boolean {
  return /^\d{1,9}$/.test(value) && (kind === 'maxconn' || Number(value) <= 256)
}

/** Matches an address family prefix such as `ipv4@`, which makes no difference for an IP address. */
const FAMILY = /^(?:ipv[46]|tcp[46]?)@/

/**
 * Parses an address without a fixed port, such as `10.0.0.1`, `10.0.0.1:+1000` or `fd00::1:`. HAProxy
 * always treats the last colon as the start of the port.
 */
function parseIpWithoutPort(address: string): string | undefined {
  const [, inBrackets, beforeColon, plain] =
    /^(?:\[(.+)\](?::(?:[+-]\d+|0)?)?|(.+):(?:[+-]\d+|0)?|([^:]+))$/.exec(
      address.replace(FAMILY, ''),
    ) ?? []
  return canonicalAddress(inBrackets ?? beforeColon ?? plain ?? '')
}

function parseAddress(address: string): { ip: string | undefined; port: number | undefined } {
  const text = address.replace(FAMILY, '')
  const [, inBrackets, plain = '', digits] = /^(?:\[([^\]]+)\]|([^[\]]+?)):(\d{1,5})$/.exec(text) ?? []
  const ip = canonicalAddress(inBrackets ?? plain)
  const port = Number(digits)
  if (ip === undefined || port < 1 || port > 65_535) return { ip: undefined, port: undefined }
  return { ip, port }
}

/**
 * Formats an IP address the way `show servers state` does. Returns undefined for a host name, or for an
 * IPv6 address with a zone.
 */
function canonicalAddress(ip: string): string | undefined {
  const family = isIP(ip)
  if (family !== 6) return family === 4 ? ip : undefined
  return ip.includes('%') ? undefined : new SocketAddress({ address: ip, family: 'ipv6' }).address
}

interface SplitLine {
  readonly words: readonly string[]
  /** The words whose quotes affect their meaning, with the quotes intact, such as `"$A"`. */
  readonly quoted: readonly string[]
}

/**
 * Splits a line into words as HAProxy does. Ignores a carriage return at the end. After an
 * unbalanced quote, the rest of the line is one word.
 */
function splitWords(raw: string): SplitLine {
  const line = raw.endsWith('\r') ? raw.slice(0, -1) : raw
  if (line.includes('\0')) return { words: [line], quoted: [] } // HAProxy rejects \0, even in a comment
  const spans = splitRawWords(line)
  if (!QUOTING.test(line)) return { words: spans, quoted: [] }
  const quoted = spans.filter(span => QUOTING.test(span) && !NEEDLESS_QUOTES.test(span))
  return { words: spans.map(unquote), quoted }
}

/** Splits a line into its words as they are written, keeping their quotes and dropping any comment. */
export function splitRawWords(line: string): readonly string[] {
  const found: readonly string[] = line.match(SPAN) ?? []
  const commentStart = found.indexOf('#')
  return commentStart === -1 ? found : found.slice(0, commentStart)
}

const QUOTING = /["'\\]/
/** Matches a word including its quotes, or the `#` that starts a comment. */
const SPAN = /(?:"(?:\\.?|[^"\\])*(?:"|$)|'[^']*(?:'|$)|\\.?|[^ \t"'\\#])+|#/gs
const NEEDLESS_QUOTES = /^(?:"[^"'\\$# \t\r]*"|'[^"'\\$# \t\r]*')$/

/** Removes the quotes from a word in HAProxy's configuration, but keeps any backslashes. */
export function unquote(span: string): string {
  return span.replace(/"((?:\\.?|[^"\\])*)"?|'([^']*)'?/gs, '$1$2')
}

/**
 * Joins the words into a line, and repeats the quoted words in a comment. For example, `bind "$A"`
 * becomes `bind $A # "$A"`. This keeps `"$A"` (a variable) distinct from `'$A'` (plain text).
 */
function joinWords(words: readonly string[], quoted: readonly string[]): string {
  const text = words
    .map(word => (word === '' || /[ \t\r"]/.test(word) ? JSON.stringify(word) : word))
    .join(' ')
  return quoted.length === 0 ? text : `${text} # ${quoted.join(' ')}`
}
