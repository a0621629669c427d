import {
  type Document,
  isAlias,
  isCollection,
  isPair,
  isMap,
  isNode,
  isScalar,
  isSeq,
  type Pair,
  Lexer,
  LineCounter,
  type Node,
  type ParsedNode,
  Parser,
  parseDocument,
  visit,
  type YAMLError,
} from 'yaml'
import { assertSize, mayContainSecret, messageOf, TEXT_BYTES_MAX } from '../base/tools/index.ts'
import { type ConfigProblem, HIDDEN_PROBLEM, PROBLEMS_SHOWN } from './problems.ts'

/** The keys that lead to a setting, such as `['services', 'web', 'port']`. */
export type Path = readonly PropertyKey[]

/** The place where a value or a key was written, such as `muster.yaml:6:5`, and an excerpt. */
export type SourceLocation = Required<Pick<ConfigProblem, 'where' | 'details'>>

/**
 * Settings from a file, flags or environment variables that haven't been validated yet. They have the
 * same structure as the agent's configuration.
 */
export interface SettingsSource {
  readonly value: unknown
  /**
   * Returns the place where the value at `path` was written.
   * @param wrongKey A key in the map at `path`. If it is given, the place of that key is returned
   *   instead.
   */
  place(this: void, path: Path, wrongKey?: string): SourceLocation | undefined
  /** Returns the path at which the user wrote a setting, if `value` was derived from another file. */
  readonly toWrittenPath?: (path: Path) => Path
  readonly problems: readonly ConfigProblem[]
  readonly warnings: readonly string[]
}

/**
 * The maximum nesting depth. The settings only need six levels, and thousands of levels would overflow
 * the stack.
 */
const DEPTH_MAX = 64
const ALIASES_MAX = 100

type YamlProblem = Pick<YAMLError, 'message' | 'pos'>

const NEEDS_QUOTES = 'YAML does not read this value as text. Put it in single quotes'
/** Replaces the parser's messages that would quote a value, which may be a secret. */
const PARSER_MESSAGES: Partial<Record<YAMLError['code'], string>> = {
  BAD_DQ_ESCAPE: 'a backslash in double quotes begins an escape. Use single quotes instead',
  BAD_SCALAR_START: NEEDS_QUOTES,
  TAG_RESOLVE_FAILED: NEEDS_QUOTES,
  BAD_ALIAS: NEEDS_QUOTES,
}

/** Parses YAML or JSON. Never throws, because errors are returned in `problems`. */
export function parseYamlOrJson(name: string, text: string): SettingsSource {
  try {
    assertSize(text.length, TEXT_BYTES_MAX, 'it')
    const tooDeep = findNestingProblem(text)
    if (tooDeep !== undefined) return invalidSource(name, tooDeep)
    return parseDocumentText(name, text)
  } catch (error) {
    return invalidSource(name, messageOf(error))
  }
}

function parseDocumentText(name: string, text: string): SettingsSource {
  const lines = new LineCounter()
  // The parser's own check for duplicate keys takes quadratic time.
  const options = { lineCounter: lines, uniqueKeys: false, prettyErrors: false, merge: true }
  const document = parseDocument(text, options)
  const placeOf: LocateRange = (start, end) => buildExcerpt(name, text, lines, start, end)
  const errors = [...listParserErrors(document, text), ...findUnsupportedNodes(document)]
  if (errors.length > 0) {
    const problems = errors.map(({ message, pos }, index) =>
      index < PROBLEMS_SHOWN ? { path: '', message, ...placeOf(pos[0], pos[1]) } : HIDDEN_PROBLEM,
    )
    return { ...EMPTY_SOURCE, problems }
  }
  keepVariablesAsWritten(document)
  const value: unknown = document.toJS({ maxAliasCount: ALIASES_MAX }) // also limits nested aliases
  return { ...EMPTY_SOURCE, value, place: (path, key) => locateSetting(document, placeOf, path, key) }
}

/** Returns the parser's errors and its warnings, because after a warning it drops or guesses something. */
function listParserErrors({ errors, warnings }: Document.Parsed, text: string): YamlProblem[] {
  return [...errors, ...warnings].flatMap(({ code, message, pos }) => {
    if (code === 'TAG_RESOLVE_FAILED' && !errors.some(each => each.pos === pos)) return [] // see `findUnsupportedNodes`
    if (code !== 'MULTIPLE_DOCS') return { message: PARSER_MESSAGES[code] ?? message, pos }
    const isEmpty = text
      .slice(pos[0])
      .split('\n')
      .every(line => /^(---|\.\.\.)?\s*(#|$)/.test(line))
    return isEmpty
      ? []
      : { message: 'a second YAML document begins here, but a file can only have one', pos }
  })
}

/**
 * Keeps the values of environment variables as they were written. Otherwise YAML would read `007123` as
 * 7123 and `1.10` as 1.1, and would round a long number.
 */
function keepVariablesAsWritten(document: Document.Parsed): void {
  const seen = new Set<unknown>()
  const keep = (node: unknown): void => {
    if (seen.has(node)) return
    seen.add(node)
    if (isAlias(node)) keep(node.resolve(document))
    else if (isCollection(node)) for (const item of node.items) keep(isPair(item) ? item.value : item)
    else if (
      isScalar(node) &&
      ['number', 'boolean'].includes(typeof node.value) &&
      String(node.value) !== node.source
    )
      node.value = node.source
  }
  visit(document, {
    Pair: (_, { key, value }) => {
      if (isScalar(key) && (key.value === 'env' || key.value === 'environment')) keep(value)
    },
  })
}

/**
 * Returns a message if the YAML is nested deeper than `DEPTH_MAX`. This check doesn't use `parseDocument`,
 * which is recursive and could overflow the stack.
 */
export function findNestingProblem(text: string): string | undefined {
  const parser = new Parser()
  for (const lexeme of new Lexer().lex(text)) {
    for (const _ of parser.next(lexeme)); // `next` is a generator, so it only parses as it is iterated
    if (parser.stack.length > DEPTH_MAX) return `is nested deeper than ${DEPTH_MAX} levels`
  }
  return undefined
}

/**
 * Returns errors for YAML constructs that could exhaust memory: cyclic aliases, too many aliases, and
 * keys that are maps or lists. No setting needs them. Also reports duplicate keys, and values that begin
 * with `!` or `*`, which were probably meant as text.
 */
function findUnsupportedNodes(document: Document.Parsed): YamlProblem[] {
  const errors: YamlProblem[] = []
  let aliases = 0
  const addError = (node: unknown, message: string) => {
    const range = isNode(node) ? node.range : undefined
    errors.push({ message, pos: [range?.[0] ?? 0, range?.[1] ?? 0] })
  }
  const nameOf = (ancestors: readonly unknown[]) =>
    ancestors.flatMap(each => (isPair(each) ? String(each.key) : [])).join('.') || 'the file'
  visit(document, {
    Value: (_, node, ancestors) => {
      if (node.tag !== undefined && !/^tag:yaml.org,2002:(str|map|seq)$/.test(node.tag))
        addError(
          node,
          `${nameOf(ancestors)}: YAML ignores a first word that begins with "!". Put the whole value in single quotes. If a service already depends on the value without that word, delete the word instead`,
        )
      const byName = Map.groupBy(isMap(node) ? node.items : [], ({ key }) =>
        isScalar(key) ? String(key.value) : key,
      )
      for (const [, second] of byName.values())
        if (second) addError(second.key, 'Map keys must be unique')
    },
    Pair: (_, { key }) => {
      const value = isScalar(key) ? key.value : key
      if (typeof value === 'object' && value !== null) addError(key, 'a key must be a string')
    },
    Alias: (_, alias, ancestors) => {
      if (++aliases > ALIASES_MAX) {
        addError(alias, `there are more than ${ALIASES_MAX} aliases`)
        return visit.BREAK
      }
      const target = alias.resolve(document)
      if (target === undefined)
        addError(
          alias,
          `${nameOf(ancestors)}: a value that begins with "*" refers to an anchor, but there is no such anchor. Put the value in quotes`,
        )
      const isCycle = target !== undefined && ancestors.includes(target)
      if (isCycle) addError(alias, `"*${alias.source}" contains itself`)
      return undefined
    },
  })
  return errors
}

export const EMPTY_SOURCE: SettingsSource = {
  value: {},
  place: () => undefined,
  problems: [],
  warnings: [],
}

function invalidSource(name: string, message: string): SettingsSource {
  return { ...EMPTY_SOURCE, problems: [{ path: '', where: name, message }] }
}

type LocateRange = (start: number, end: number) => SourceLocation

function locateSetting(document: Document.Parsed, placeOf: LocateRange, path: Path, wrongKey?: string) {
  let value: ParsedNode | Node | null = document.contents
  let underlined = value
  for (const step of wrongKey === undefined ? path : [...path, wrongKey]) {
    if (!isMap(value)) {
      // If the path leads through a list, underline the whole value at `path`, not a key.
      value = document.getIn([...path], true) as Node | null
      if (isNode(value)) underlined = value
      break
    }
    const pair = findPair(document, value, String(step))
    if (pair === undefined) return undefined
    underlined = pair.key as Node
    const next = isAlias(pair.value) ? pair.value.resolve(document) : pair.value
    value = isNode(next) ? next : null
  }
  // If the invalid value is a scalar, underline the value. If it is a map or a list, underline only its
  // key.
  if (wrongKey === undefined && isScalar(value)) underlined = value
  return underlined?.range == null ? undefined : placeOf(underlined.range[0], underlined.range[1])
}

/** Finds a key in a map, or in the maps that its `<<` key merges into it. */
function findPair(document: Document.Parsed, node: unknown, name: string): Pair | undefined {
  if (isAlias(node)) return findPair(document, node.resolve(document), name)
  if (isSeq(node)) return node.items.map(item => findPair(document, item, name)).find(Boolean)
  if (!isMap(node)) return undefined
  const named = (wanted: string) =>
    node.items.find(({ key }) => isScalar(key) && (key.source ?? String(key.value)) === wanted)
  return named(name) ?? findPair(document, named('<<')?.value, name)
}

/** Errors on lines longer than this are reported without an excerpt. */
const EXCERPT_CHARS_MAX = 160

function buildExcerpt(
  name: string,
  text: string,
  lines: LineCounter,
  start: number,
  end: number,
): SourceLocation {
  const { line, col } = lines.linePos(Math.min(start, text.length))
  const lineText = text.slice(lines.lineStarts[line - 1], lines.lineStarts[line]).replace(/\r?\n$/, '')
  const where = `${name}:${line}:${col}`
  if (lineText.length > EXCERPT_CHARS_MAX || isSecretLine(text, lines, line))
    return { where, details: [] }
  const width = Math.max(1, Math.min(end - start, lineText.length - col + 1))
  const number = String(line).padStart(6)
  const indent = lineText.slice(0, col - 1).replace(/[^\t]/g, ' ')
  return {
    where,
    details: [`${number} | ${lineText}`, `${' '.repeat(6)} | ${indent}${'^'.repeat(width)}`],
  }
}

/**
 * Returns true if the line may contain a secret, judging by its text and by its parent keys, such as
 * `env:`.
 */
function isSecretLine(text: string, lines: LineCounter, line: number): boolean {
  let indentMin = Number.POSITIVE_INFINITY
  for (let number = line; number > 0 && indentMin > 0; number--) {
    const lineText = text.slice(lines.lineStarts[number - 1], lines.lineStarts[number])
    const indent = lineText.search(/[^\s-]/)
    if (indent === -1 || indent >= indentMin) continue // this line isn't a parent key
    if (mayContainSecret(lineText)) return true
    indentMin = indent
  }
  return false
}
