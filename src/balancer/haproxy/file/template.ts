import type Handlebars from 'handlebars'
import { formatAddress, messageOf } from '../../../base/tools/index.ts'
import type { BalancerConfig } from '../config/config.ts'
import { TemplateError } from '../config/errors.ts'
import type { PoolSettings } from '../config/schema.ts'
import { classifyBinds, parseStructure } from './config-structure.ts'
import { type TemplateData, buildTemplateData } from './data.ts'

/**
 * Renders HAProxy's configuration file from a compiled template.
 * @throws TemplateError if Handlebars fails
 */
export interface Render {
  (data: TemplateData): string
  /** True if the template lists the members' servers only as slots (numbered server lines). */
  readonly usesSlots?: boolean
  /** True if the template has no loop over members or their servers, such as `{{#each slots}}`. */
  readonly hasNoPlaceForMembers?: boolean
  /**
   * The settings that the user configured but the template ignores, such as
   * `balancer.pools.web.sticky`.
   */
  readonly unusedSettings?: readonly string[]
  /**
   * Finds the template line that declares a server such as `web/app-1`.
   * @returns a location such as `haproxy.cfg.hbs:12`
   */
  readonly placeOf?: (server: string) => string
}

/**
 * Compiles a Handlebars template. Handlebars is imported on demand, so that an agent that isn't a load
 * balancer never loads it.
 * @param path the template's path, for error messages
 * @param config determines which names the template may use, including those in `config.data`
 * @param isBuiltIn true for a built-in template. Its rendered pools and frontends can be cached,
 *   because they don't depend on other pools' servers.
 * @throws TemplateError with the file and line, if the template is invalid or uses an unknown name
 */
export async function compileTemplate(
  source: string,
  path: string,
  config: BalancerConfig,
  isBuiltIn = false,
): Promise<Render> {
  const { tree, template } = await parseTemplate(source, path, isBuiltIn)
  checkBlock(tree, [collectNames(exampleData(config))], path)
  const render = (data: TemplateData) => {
    const rendered = callHandlebars(path, () => template(data))
    // HAProxy rejects a file whose last line doesn't end with a newline.
    return rendered.endsWith('\n') ? rendered : `${rendered}\n`
  }
  const usesSlots =
    loopsOverAnyList(tree, ['slots']) && !loopsOverAnyList(tree, ['servers', 'addresses'])
  const hasNoPlaceForMembers = !loopsOverAnyList(tree, ['slots', 'servers', 'addresses', 'members'])
  const placeOf = (server: string) => locateServerLine(source, path, server)
  return Object.assign(render, { usesSlots, hasNoPlaceForMembers, placeOf })
}

/**
 * Returns the location of a server's line in a template, as `path:line`. Returns only the path if the
 * server doesn't appear literally, for example because a helper generates it.
 */
function locateServerLine(source: string, path: string, server: string): string {
  let backend = ''
  const index = source.split('\n').findIndex(line => {
    const [keyword, name = ''] = line.trim().split(/\s+/)
    if (keyword === 'backend' || keyword === 'listen') backend = name
    return keyword === 'server' && `${backend}/${name}` === server
  })
  return index === -1 ? path : `${path}:${index + 1}`
}

interface ParsedTemplate {
  readonly text: string
  readonly tree: Node
  readonly template: (data: TemplateData) => string
}

/**
 * Caches the most recently parsed template. Every `muster why`, `plan` and `apply` reloads the
 * template, and Handlebars needs 30 to 60 ms to parse a built-in one.
 */
let lastParsed: ParsedTemplate | undefined

async function parseTemplate(text: string, path: string, isBuiltIn: boolean): Promise<ParsedTemplate> {
  if (lastParsed?.text === text) return lastParsed
  const handlebars = (await import('handlebars')).default.create()
  if (isBuiltIn) registerCachingEachHelper(handlebars)
  assertNotGoTemplate(text, path)
  // Use `parseWithoutProcessing`, because `parse` would strip whitespace that `compile` strips again.
  // `compile` gets a copy of the tree, because it modifies the tree.
  const tree = callHandlebars(path, () => handlebars.parseWithoutProcessing(text))
  const options = { noEscape: true, knownHelpersOnly: true }
  const template = handlebars.compile<TemplateData>(structuredClone(tree), options)
  lastParsed = { text, tree: tree as unknown as Node, template }
  return lastParsed
}

/**
 * Makes each outermost `{{#each}}` cache the text that it rendered for each object. With 50 pools, a
 * change to one server then rerenders one pool instead of all 50.
 */
function registerCachingEachHelper(handlebars: typeof Handlebars): void {
  const each = handlebars.helpers['each'] as (list: unknown, options: object) => string
  const texts = new WeakMap<object, Map<unknown, string>>()
  handlebars.registerHelper('each', function (this: unknown, list, options: Handlebars.HelperOptions) {
    const block = (options.fn as { program?: number }).program
    const fn = (item: unknown, frame: object) => {
      if (typeof item !== 'object' || item === null) return options.fn(item, frame)
      const known = texts.get(item) ?? new Map<unknown, string>()
      // Copy the text, which is otherwise kept as a tree of all the pieces that it was joined from.
      if (!known.has(block))
        texts.set(item, known.set(block, Buffer.from(options.fn(item, frame)).toString()))
      return known.get(block)
    }
    return each.call(this, list, this === options.data.root ? { ...options, fn } : options)
  })
}

/**
 * Matches syntax that only Go templates such as consul-template's use, for example
 * `{{range service "web"}}`.
 */
const GO_SYNTAX = /\{\{-?\s*(?:range\s|end\s*-?\}\}|\.[A-Z])/

/**
 * Throws a helpful `TemplateError` if the text is a Go template, as used by consul-template.
 * Handlebars' own error would only list the tokens that it expected.
 */
function assertNotGoTemplate(text: string, path: string): void {
  const found = GO_SYNTAX.exec(text)
  if (found === null) return
  const line = text.slice(0, found.index).split('\n').length
  throw new TemplateError(
    `${path}:${line}: this is a Go template, like those of consul-template, but Muster uses Handlebars. For example: ` +
      '{{#each addresses}} server {{host}} {{ip}}:{{port}} check {{/each}}. To list the available data: muster template --data',
  )
}

function callHandlebars<T>(path: string, call: () => T): T {
  try {
    return call()
  } catch (thrown) {
    throw new TemplateError(`${path}: ${messageOf(thrown)}`, { cause: thrown })
  }
}

function loopsOverAnyList(node: Node | undefined, lists: readonly string[]): boolean {
  if (node === undefined) return false
  // Take the last part of each path, so that both `{{#each ../slots}}` and `{{#slots}}` yield `slots`.
  const names = [...(node.params ?? []), node.path].map(part => part?.parts?.at(-1) ?? '')
  if (node.type === 'BlockStatement' && names.some(name => lists.includes(name))) return true
  const inner = [...(node.body ?? []), node.program, node.inverse]
  return inner.some(child => loopsOverAnyList(child, lists))
}

/**
 * Wraps a render function so that it throws a TemplateError if the rendered file has no `bind` line, or
 * if `.if` conditions could skip all of them. HAProxy accepts such a file, even though clients may be
 * unable to connect.
 */
export function requireBindLine(render: Render, path: string): Render {
  const checkedRender = (data: TemplateData) => {
    const text = render(data)
    const structure = parseStructure(text)
    const status = structure.length === 0 ? 'empty' : classifyBinds(structure)
    if (status === 'always') return text
    throw new TemplateError(`${path}: ${NO_BIND_LINE[status]}, so no client could connect`)
  }
  return Object.assign(checkedRender, render) // keeps the properties of `render`, such as `usesSlots`
}

const NO_BIND_LINE = {
  empty: 'it renders nothing',
  never: 'it renders no frontend with a bind line',
  conditional: 'all bind lines depend on conditions (.if) that may be false',
} as const

/** A node of Handlebars' syntax tree. Only the fields that Muster reads are declared. */
interface Node {
  readonly type: string
  readonly loc?: { readonly start: { readonly line: number } }
  readonly body?: readonly Node[]
  readonly path?: Node
  readonly params?: readonly Node[]
  readonly hash?: { readonly pairs: readonly { readonly value: Node }[] }
  readonly program?: Node
  readonly inverse?: Node
  readonly blockParams?: readonly string[]
  readonly data?: boolean
  readonly depth?: number
  readonly parts?: readonly string[]
  readonly original?: string
}

/**
 * The property names that a template may access on a value. `none` means that the value is a string or
 * a number and has no properties, and `any` means that every name is accepted.
 */
type Names = NameTree | 'none' | 'any'

interface NameTree {
  readonly [name: string]: Names
}

/**
 * The key under which a list's `NameTree` stores the names of its items, which a template can use
 * inside `{{#each}}`.
 */
const ITEM = '[]'

/**
 * Returns sample data that contains every name a template can use. Each pool has one server.
 * @param chooseSlot chooses the slot number for that server
 */
export function exampleData(
  config: BalancerConfig,
  chooseSlot: (pool: PoolSettings) => number = () => 1,
): TemplateData {
  const member = {
    name: 'example',
    host: 'example',
    ip: '192.0.2.1',
    weight: 1,
    state: 'plain',
  } as const
  const servers = Object.entries(config.pools).map(
    ([pool, { port }]) => ({ ...member, port, pool, targetState: 'ready' }) as const,
  )
  const slots = new Map(
    Object.entries(config.pools).map(([name, pool]) => [
      name,
      [{ number: chooseSlot(pool), occupant: formatAddress({ ip: member.ip, port: pool.port }) }],
    ]),
  )
  return buildTemplateData(config, servers, slots, config.max_connections ?? 10_000)
}

function collectNames(value: unknown): Names {
  if (typeof value !== 'object' || value === null) return 'none'
  if (Array.isArray(value)) return { [ITEM]: mergeNames(value.map(collectNames)) }
  const names: Record<string, Names> = {}
  for (const [name, inner] of Object.entries(value))
    names[name] = name === 'settings' ? collectSettingNames(inner) : collectNames(inner)
  return names
}

/**
 * Returns the names of the settings, and accepts any key nested inside them. Nested keys can't be
 * checked, because the same setting can be a map in one pool and null in another.
 */
function collectSettingNames(settings: unknown): Names {
  return Object.fromEntries(Object.keys(settings ?? {}).map(name => [name, 'any']))
}

/**
 * Merges the field names of all items in a list, because a loop in the template may use a field that
 * only some of the items have.
 */
function mergeNames(names: readonly Names[]): Names {
  if (names.length === 0 || names.includes('any')) return 'any'
  const maps = names.filter(inner => inner !== 'none')
  return maps.length === 0 ? 'none' : Object.assign({}, ...maps)
}

const BLOCK_HELPERS = new Set(['each', 'if', 'unless', 'with'])
const LOOP_VARIABLES = new Set(['index', 'key', 'first', 'last'])

/**
 * Validates each statement in a block of a template, and throws a `TemplateError` for the first invalid
 * one.
 * @param scopes the available names at each nesting level, innermost last
 */
function checkBlock(block: Node | undefined, scopes: readonly Names[], path: string): void {
  for (const node of block?.body ?? []) checkStatement(node, scopes, path)
}

function checkStatement(node: Node, scopes: readonly Names[], path: string): void {
  if (node.type === 'ContentStatement' || node.type === 'CommentStatement') return
  if (node.type === 'MustacheStatement') checkMustacheStatement(node, scopes, path)
  else if (node.type === 'BlockStatement') checkBlockStatement(node, scopes, path)
  else throw errorAt(node, path, 'partials and decorators are not available')
}

function checkMustacheStatement(node: Node, scopes: readonly Names[], path: string): void {
  const name = node.path?.original ?? ''
  const [param] = node.params ?? []
  // Only helpers take parameters, and all available helpers are block helpers, so parameters are an
  // error here.
  if (param !== undefined || (node.hash?.pairs.length ?? 0) > 0)
    throw errorAt(node, path, `there is no helper ${name}`)
  if (node.path !== undefined) resolvePathExpression(node.path, scopes, path)
}

function checkBlockStatement(node: Node, scopes: readonly Names[], path: string): void {
  const name = node.path?.original ?? ''
  const [param, ...others] = node.params ?? []
  if ((node.program?.blockParams ?? []).length > 0)
    throw errorAt(node, path, 'block parameters (as |…|) are not available')
  const isHelper = BLOCK_HELPERS.has(name) // otherwise it refers to the data, as in {{#pools}}
  if (node.path === undefined || (!isHelper && param !== undefined))
    throw errorAt(node, path, `there is no helper ${name}`)
  if (isHelper && (param === undefined || others.length > 0))
    throw errorAt(node, path, `#${name} requires exactly one name`)
  const names = resolvePathExpression(param ?? node.path, scopes, path)
  const isCondition = name === 'if' || name === 'unless'
  const isLoop = name === 'each' || isList(names) // {{#pools}} is a loop, too
  const innerScopes = isCondition ? scopes : [...scopes, isLoop ? resolveLoopItemNames(names) : names]
  checkBlock(node.program, innerScopes, path)
  checkBlock(node.inverse, scopes, path) // the `{{else}}` branch
}

/**
 * Resolves a path expression, and returns the names that are available on its value.
 * @throws TemplateError if the data has no such value
 */
function resolvePathExpression(node: Node, scopes: readonly Names[], path: string): Names {
  if (node.type !== 'PathExpression') return 'none' // a string or number literal
  const parts = [...(node.parts ?? [])]
  let names = scopes[scopes.length - 1 - (node.depth ?? 0)]
  if (node.data === true) {
    const variable = parts.shift() ?? '' // the name after `@`, for example in `@index`
    if (LOOP_VARIABLES.has(variable)) return 'none'
    names = variable === 'root' ? scopes[0] : undefined
  }
  for (const part of parts) {
    if (names === 'any') return names
    const tree: NameTree = typeof names === 'object' ? names : {}
    if (!Object.hasOwn(tree, part)) throw createUnknownNameError(node, path, Object.keys(tree))
    names = tree[part]
  }
  if (names === undefined) throw createUnknownNameError(node, path, [])
  return names
}

function createUnknownNameError(node: Node, path: string, names: readonly string[]): TemplateError {
  const known = names.filter(name => name !== ITEM)
  const hint = known.length > 0 ? `; available names: ${known.join(', ')}` : ''
  return errorAt(node, path, `the data has no ${node.original ?? 'such name'} here${hint}`)
}

function errorAt(node: Node, path: string, message: string): TemplateError {
  return new TemplateError(`${path}:${node.loc?.start.line ?? 0}: ${message}`)
}

function isList(names: Names): names is NameTree {
  return typeof names === 'object' && Object.hasOwn(names, ITEM)
}

/** Returns the names that a template can use inside an `#each` over a list or a map. */
function resolveLoopItemNames(names: Names): Names {
  if (typeof names === 'string') return names
  return isList(names) ? (names[ITEM] ?? 'none') : mergeNames(Object.values(names))
}
