import {
  type Document,
  isMap,
  isNode,
  isScalar,
  Lexer,
  LineCounter,
  type Node,
  type ParsedNode,
  Parser,
  parseDocument,
  visit,
  type YAMLError,
} from 'yaml'
import { mayContainSecret, messageOf } from '../base/tools/index.ts'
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
  readonly problems: readonly ConfigProblem[]
  readonly warnings: readonly string[]
}

/**
 * The maximum size of a configuration file in characters, which is more than any handwritten file
 * needs.
 */
const FILE_CHARS_MAX = 1 << 20
/**
 * The maximum nesting depth. The settings only need six levels, and thousands of levels would overflow
 * the stack.
 */
const DEPTH_MAX = 64
const ALIASES_MAX = 100

/** Parses YAML or JSON. Never throws, because errors are returned in `problems`. */
export function parseYamlOrJson(name: string, text: string): SettingsSource {
  if (text.length > FILE_CHARS_MAX)
    return invalidSource(name, `is larger than ${FILE_CHARS_MAX} characters`)
  try {
    if (isTooDeep(text)) return invalidSource(name, `is nested deeper than ${DEPTH_MAX} levels`)
    return parseDocumentText(name, text)
  } catch (error) {
    return invalidSource(name, messageOf(error))
  }
}

function parseDocumentText(name: string, text: string): SettingsSource {
  const lines = new LineCounter()
  const document = parseDocument(text, { lineCounter: lines, uniqueKeys: true, prettyErrors: false })
  const placeOf: LocateRange = (start, end) => buildExcerpt(name, text, lines, start, end)
  const errors = [...document.errors, ...findUnsupportedNodes(document)]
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

/**
 * Keeps the values of environment variables as they were written. Otherwise YAML would read `007123` as
 * 7123 and `1.10` as 1.1, and would round a long number.
 */
function keepVariablesAsWritten(document: Document.Parsed): void {
  visit(document, {
    Pair: (_, { key, value: variables }) => {
      const isEnvironment = isScalar(key) && (key.value === 'env' || key.value === 'environment')
      if (!isEnvironment || !isMap(variables)) return
      for (const { value } of variables.items)
        if (
          isScalar(value) &&
          ['number', 'boolean'].includes(typeof value.value) &&
          String(value.value) !== value.source
        )
          value.value = value.source
    },
  })
}

/**
 * Returns true if the YAML is nested deeper than `DEPTH_MAX`. This check doesn't use `parseDocument`,
 * which is recursive and could overflow the stack.
 */
function isTooDeep(text: string): boolean {
  const parser = new Parser()
  for (const lexeme of new Lexer().lex(text)) {
    for (const _ of parser.next(lexeme)); // `next` is a generator, so it only parses as it is iterated
    if (parser.stack.length > DEPTH_MAX) return true
  }
  return false
}

/**
 * Returns errors for YAML constructs that could exhaust memory: cyclic aliases, too many aliases, and
 * keys that are maps or lists. No setting needs them.
 */
function findUnsupportedNodes(document: Document.Parsed): Pick<YAMLError, 'message' | 'pos'>[] {
  const errors: Pick<YAMLError, 'message' | 'pos'>[] = []
  let aliases = 0
  const addError = (node: unknown, message: string) => {
    const range = isNode(node) ? node.range : undefined
    errors.push({ message, pos: [range?.[0] ?? 0, range?.[1] ?? 0] })
  }
  visit(document, {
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
    const pair = value.items.find(({ key }) => String(isScalar(key) ? key.value : key) === String(step))
    if (pair === undefined) return undefined
    underlined = pair.key as Node
    value = isNode(pair.value) ? pair.value : null
  }
  // If the invalid value is a scalar, underline the value. If it is a map or a list, underline only its
  // key.
  if (wrongKey === undefined && isScalar(value)) underlined = value
  return underlined?.range == null ? undefined : placeOf(underlined.range[0], underlined.range[1])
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
