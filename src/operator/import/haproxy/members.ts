/**
 * Derives pools from the backends of a `haproxy.cfg`. For each backend, it also builds the template for
 * the `server` lines of cluster members.
 */
import { isIP } from 'node:net'
import type { ImportedSettings } from '../imported.ts'
import {
  findSetting,
  indentOf,
  isHttp,
  type CfgLine,
  type Remark,
  type CfgSection,
} from './sections.ts'
import { type OptionInheritance, SERVER_KEYWORDS } from './server-keywords.ts'

/**
 * A pool made from one or more backends. Backends with the same servers share a pool, because each
 * server will become a service, and a service belongs to only one pool.
 */
export interface Pool {
  readonly name: string
  readonly settings: ImportedSettings
  readonly loops: readonly MemberLoop[]
}

/** The template loop that writes a `server` line for each member into one backend. */
export interface MemberLoop {
  readonly below: CfgLine
  /** The existing `server` line from which the members' `server` lines copy their options. */
  readonly model: CfgLine
  /** The `server` line of a member, as Handlebars source. */
  readonly text: string
  readonly remarks: readonly Remark[]
}

interface Option {
  readonly keyword: string
  /** Undefined for a keyword that Muster does not know. */
  readonly inheritance: OptionInheritance | undefined
  readonly value: string | undefined
  /** The option exactly as it appears in the file. */
  readonly text: string
}

interface Server {
  readonly line: CfgLine
  readonly host: string
  /**
   * The port as written: empty, a number, an offset such as `+1000`, or a variable. Undefined if the
   * port may come from an SRV record, or from a variable in the address.
   */
  readonly port: string | undefined
  readonly own: readonly Option[]
  /** All options of the server. Those of `default-server` lines come first. */
  readonly all: readonly Option[]
}

interface Backend {
  readonly section: CfgSection
  readonly servers: readonly Server[]
  readonly model: Server
}

/**
 * Builds the pools from the backends of a `haproxy.cfg`.
 * @param escape escapes text from the file, so that Handlebars prints it literally
 */
export function buildPools(sections: readonly CfgSection[], escape: (text: string) => string): Pool[] {
  const backends = sections.flatMap(section => parseBackend(section) ?? [])
  const addresses = ({ section }: Backend) => section.servers.map(addressOf).sort().join(' ')
  const names = new Set<string>()
  return [...Map.groupBy(backends, addresses).values()].flatMap(group => {
    const [first] = group
    if (first === undefined) return []
    const name = reservePoolName(first.section.name, names)
    const loops = group.map(backend => buildMemberLoop(backend, group, name, escape))
    return [{ name, settings: buildPoolSettings(first), loops }]
  })
}

/**
 * Parses a section as a backend that members can join.
 * @returns undefined if the section is disabled, or has no server with a network address
 */
function parseBackend(section: CfgSection): Backend | undefined {
  const servers = section.servers.map(line => parseServer(line, section)).filter(hasNetworkAddress)
  const model = servers.find(isActive) ?? servers.find(server => !hasBackupOption(server)) ?? servers[0]
  const isOff = findLastKeyword(section, ['disabled', 'enabled']) === 'disabled'
  return model === undefined || isOff ? undefined : { section, servers, model }
}

function findLastKeyword(
  section: CfgSection | undefined,
  keywords: readonly string[],
): string | undefined {
  if (section === undefined) return undefined
  const own = section.lines.findLast(({ words: [keyword = ''] }) => keywords.includes(keyword))
  return own?.words[0] ?? findLastKeyword(section.base, keywords)
}

function parseServer(line: CfgLine, section: CfgSection): Server {
  const address = addressOf(line).replace(/^(?:ipv[46]|tcp[46]?)@/, '')
  const [, host = address, port] = /^(.*):([^:\]]*)$/.exec(address) ?? []
  const mayBringPort = /^_|\$/.test(address) // the name of an SRV record, or a variable
  const own = parseOptions(line, line.words[0] === 'server' ? 3 : 4)
  const all = [...listDefaultOptions(section, line.number), ...own]
  return {
    line,
    host: host.replace(/^\[(.*)\]$/, '$1'),
    port: port ?? (mayBringPort ? undefined : ''),
    own,
    all,
  }
}

function addressOf({ words }: CfgLine): string {
  return (words[0] === 'server' ? words[2] : words[3]) ?? ''
}

function parseOptions({ words, spans }: CfgLine, start: number): Option[] {
  const options: Option[] = []
  for (let at = start; at < words.length;) {
    const keyword = (words[at] ?? '').replace(/\(.*/, '')
    const { inheritance, hasValue = false } = SERVER_KEYWORDS.get(keyword) ?? {}
    const end = at + (hasValue ? 2 : 1)
    options.push({
      keyword,
      inheritance,
      value: hasValue ? words[at + 1] : undefined,
      text: spans.slice(at, end).join(' '),
    })
    at = end
  }
  return options
}

/**
 * Returns the options of all `default-server` lines above `lineNumber`, including those that the
 * section inherits.
 */
function listDefaultOptions(section: CfgSection | undefined, lineNumber: number): Option[] {
  if (section === undefined) return []
  const lines = section.lines.filter(
    line => line.words[0] === 'default-server' && line.number < lineNumber,
  )
  return [
    ...listDefaultOptions(section.base, lineNumber),
    ...lines.flatMap(line => parseOptions(line, 1)),
  ]
}

/** True if `options` contain the keyword `on`, and no later keyword `off` cancels it. */
function isOptionEnabled(options: readonly Option[], on: string, off = `no-${on}`): boolean {
  return options.findLast(({ keyword }) => keyword === on || keyword === off)?.keyword === on
}

function findOptionValue(options: readonly Option[], keyword: string): string | undefined {
  return options.findLast(option => option.keyword === keyword)?.value
}

function hasBackupOption({ all }: Server): boolean {
  return isOptionEnabled(all, 'backup')
}

function isActive(server: Server): boolean {
  const { all } = server
  return (
    !hasBackupOption(server) &&
    !isOptionEnabled(all, 'disabled', 'enabled') &&
    findOptionValue(all, 'weight') !== '0'
  )
}

/**
 * Returns true if the server has a specific network address. Returns false for a socket, and for a
 * wildcard address, which makes HAProxy forward to the client's original destination.
 */
function hasNetworkAddress({ host }: Server): boolean {
  return !/^(?:\w+@|\/|(?:\*|0\.0\.0\.0|::|)$)/.test(host)
}

/** Derives a valid, unique pool name from the name of a backend, and adds it to `taken`. */
function reservePoolName(backend: string, taken: Set<string>): string {
  const valid = backend.replace(/[^A-Za-z0-9_-]+/g, '-').replace(/^[-_]+/, '') || 'pool'
  let name = valid.slice(0, 48)
  for (let number = 2; taken.has(name); number++) name = `${valid.slice(0, 40)}-${number}`
  taken.add(name)
  return name
}

function buildPoolSettings(backend: Backend): ImportedSettings {
  const { section, model } = backend
  const port = [model.port, findOptionValue(model.all, 'port')].find(text =>
    /^[1-9]\d*$/.test(text ?? ''),
  )
  const path = findHealthCheckPath(backend)
  return {
    ...(port === undefined || Number(port) > 65_535 ? {} : { port: Number(port) }),
    ...(isHttp(section) ? {} : { mode: 'tcp' }),
    ...(path === undefined ? {} : { check: { http: path } }),
  }
}

/**
 * Matches the server options with which HAProxy's health check may no longer be a plain HTTP request to
 * the server's regular address and port.
 */
const CUSTOM_CHECK_OPTION = /^(?:port|addr|ssl|proto|socks4|source|namespace|check-.*|send-proxy.*)$/

/**
 * Returns the path of the backend's HTTP health check. Returns undefined unless the check is a plain
 * request without custom options, because the agent wouldn't be able to reproduce any other check.
 */
function findHealthCheckPath({ section, model }: Backend): string | undefined {
  const words = findSetting(section, 'option', 'httpchk')?.words.slice(2) ?? []
  const path = words.at(-1) ?? ''
  const isPlain = words.length === 1 || (words.length === 2 && /^(GET|HEAD)$/.test(words[0] ?? ''))
  const isOther = model.all.some(({ keyword }) => CUSTOM_CHECK_OPTION.test(keyword))
  const isSame = isPlain && !isOther && findSetting(section, 'http-check') === undefined
  return isSame && /^\/[\w./?=&%-]*$/.test(path) ? path : undefined
}

function buildMemberLoop(
  backend: Backend,
  group: readonly Backend[],
  pool: string,
  escape: (text: string) => string,
): MemberLoop {
  const { section, model } = backend
  const below = section.end?.line ?? model.line
  const defaults = listDefaultOptions(section, below.number)
  const inherited = model.own.flatMap(option => {
    if (option.inheritance === 'none') return []
    return (
      (option.inheritance === 'own' ? toPerMemberOption(option, model, group) : undefined) ??
      escape(option.text)
    )
  })
  const all = [...defaults, ...model.own]
  const hasNoPort = /^(?:[+-]\d+|0|)$/.test(model.port ?? '-')
  // A server with `track` takes its state from the server that it tracks, so it needs neither a health
  // check port nor a `disabled` option.
  const isTracking = findOptionValue(all, 'track') !== undefined && !inherited.includes('check')
  const getsCheck = !all.some(({ keyword }) => /^(?:check|no-check|track)$/.test(keyword))
  const needsPort = hasNoPort && !isTracking && findOptionValue(all, 'port') === undefined
  const options = [
    getsCheck && 'check',
    needsPort && 'port {{port}}',
    ...inherited,
    shouldMembersJoinAsBackupServers(backend)
      ? 'backup'
      : isOptionEnabled(defaults, 'backup') && 'no-backup',
    isOptionEnabled(defaults, 'disabled', 'enabled') && 'enabled',
    findOptionValue(all, 'weight') === undefined && 'weight {{weight}}',
  ].filter(option => option !== false)
  // The colon is needed even without a port, or HAProxy would mistake the end of an IPv6 address for
  // the port.
  const address = hasNoPort ? `{{ip}}:${model.port}` : '{{address}}'
  const text = `${indentOf(model.line)}server {{server}} ${[address, ...options].join(' ')}`
  return {
    below,
    model: model.line,
    text: isTracking ? text : `${text}{{disabledOption}}`,
    remarks: [
      ...listMemberRemarks(backend, below, getsCheck),
      ...backend.servers.flatMap(listServerRemarks),
      ...(backend === group[0]
        ? []
        : [
            createInfoRemark(
              section.head,
              `This backend shares the pool ${pool}, because it has the same servers. Members of that pool get traffic from both backends.`,
            ),
          ]),
    ],
  }
}

/**
 * Returns the template text for an option whose value is different for each server, such as `cookie`.
 * @returns undefined if members can use the value from the `model` server unchanged
 */
function toPerMemberOption(
  { keyword, value = '' }: Option,
  model: Server,
  group: readonly Backend[],
): string | undefined {
  if (keyword === 'cookie') return 'cookie {{server}}'
  if (keyword === 'id') return 'id {{id}}'
  // `model` is the existing server whose options the members copy. If its `agent-addr` isn't its own
  // address, assume that all servers share that `agent-addr`, and keep it unchanged.
  if (keyword === 'agent-addr' && value !== model.host) return undefined
  if (keyword !== 'track') return `${keyword} {{ip}}`
  // `track BACKEND/SERVER` copies the state of a server in another backend. If that backend belongs to
  // the same pool, it lists the same members, so each member can track its own entry there. Otherwise
  // the member gets its own health check.
  const [name, server] = value.split('/')
  const isOther = ({ section }: Backend) =>
    section.name === name && !section.servers.includes(model.line)
  return server !== undefined && group.some(isOther) ? `track ${name}/{{server}}` : 'check'
}

/**
 * Returns true if members should join as `backup` servers, which is the case if the backend has
 * `backup` servers and at most one active server. Such a backend is often a database, which must not
 * get a second writer.
 */
function shouldMembersJoinAsBackupServers({ servers }: Backend): boolean {
  const active = servers.filter(isActive)
  const isOne = active.length <= 1 && active.every(({ line }) => line.words[0] === 'server')
  return isOne && servers.some(hasBackupOption)
}

function createInfoRemark(line: CfgLine, advice: string): Remark {
  return { line, effect: 'none', advice }
}

/** Returns a remark for each way in which members will differ from the backend's existing servers. */
function listMemberRemarks(backend: Backend, below: CfgLine, getsCheck: boolean): Remark[] {
  const { section, servers, model } = backend
  const has = (keyword: string) => findOptionValue(model.own, keyword) !== undefined
  const differing = listDifferingKeywords(
    servers.filter(server => server === model || isActive(server)),
  )
  const named = ['sni', 'check-sni', 'verifyhost'].filter(
    keyword => isIP(model.host) === 0 && findOptionValue(model.own, keyword)?.includes(model.host),
  )
  const advices = [
    shouldMembersJoinAsBackupServers(backend) &&
      'Members join as backup servers, because this backend currently lists at most one active server. To balance requests across the members too, remove "backup" from their line in the template.',
    getsCheck &&
      'This server has no "check" option, but Muster adds one for members so that a dead member gets no requests.',
    differing.length > 0 &&
      `The servers of this backend have different options (${differing.join(', ')}). Members inherit the options of this server.`,
    named.length > 0 &&
      `Members inherit options that contain this server's host name (${named.join(', ')}), so their certificates must match that name.`,
    findOptionValue(model.all, 'weight') === '0' &&
      'Members inherit "weight 0" from this server, so they get no requests. Change the line for members in the template.',
    has('redir') && 'Members do not inherit "redir", so they serve the requests themselves.',
    has('addr') &&
      findOptionValue(model.own, 'addr') !== model.host &&
      'Members are checked at their own address, not at the one in "addr".',
  ]
  const lateDefaults = section.lines.filter(
    ({ words, number }) =>
      words[0] === 'default-server' && number > model.line.number && number < below.number,
  )
  return [
    ...advices.flatMap(advice => (advice === false ? [] : createInfoRemark(model.line, advice))),
    ...lateDefaults.map(line =>
      createInfoRemark(
        line,
        'These options also apply to members, because the line for members comes last in the backend.',
      ),
    ),
  ]
}

function listDifferingKeywords(servers: readonly Server[]): string[] {
  const options = servers.flatMap(({ own }) => own.filter(({ inheritance }) => inheritance === 'same'))
  const keywords = [...new Set(options.map(({ keyword }) => keyword))]
  const textOf = ({ own }: Server, keyword: string) =>
    own.findLast(option => option.keyword === keyword)?.text
  return keywords.filter(keyword => new Set(servers.map(server => textOf(server, keyword))).size > 1)
}

const UNKNOWN_OPTION_ADVICE =
  'Muster does not recognize an option of this server, so it cannot tell whether members need it. Check the line for members in the template.'
const HOST_NAME_ADVICE =
  "This server's address is a host name. If you install an agent on that host, set node.name to this server's name, or the host will be listed twice."

function listServerRemarks({ line, host, own }: Server): Remark[] {
  const unknown = own.find(({ inheritance }) => inheritance === undefined)?.keyword
  const name = /^[a-z]+(?:-[a-z0-9]+)*$/.test(unknown ?? '') ? ` The option is "${unknown}".` : ''
  return [
    ...(unknown === undefined
      ? []
      : [{ line, effect: 'behaviour', advice: UNKNOWN_OPTION_ADVICE + name } as const]),
    ...(isIP(host) === 0 && line.words[0] === 'server'
      ? [createInfoRemark(line, HOST_NAME_ADVICE)]
      : []),
  ]
}
