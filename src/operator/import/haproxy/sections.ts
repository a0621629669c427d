/** Parses a `haproxy.cfg` into lines and sections. */
import { SECTIONS, splitRawWords, unquote } from '../../../balancer/haproxy/index.ts'
import type { ImportEffect } from '../differences.ts'

export interface CfgLine {
  readonly number: number
  readonly text: string
  /** The words exactly as they appear in the file, including their quotes. */
  readonly spans: readonly string[]
  readonly words: readonly string[]
}

export interface CfgSection {
  readonly kind: string
  readonly name: string
  readonly head: CfgLine
  /** The `defaults` section from which this section inherits settings. */
  readonly base: CfgSection | undefined
  readonly lines: CfgLine[]
  readonly servers: CfgLine[]
  /** The number of `.if` blocks that enclose the section. */
  readonly depth: number
  /**
   * The line below which the `server` lines for members are inserted. This is the section's last
   * `server` line, or the `.endif` that follows it.
   */
  end: { readonly line: CfgLine; readonly depth: number } | undefined
}

/**
 * A message to the operator about one line of the file. The import can only change a line through a
 * remark, so that every change is reported.
 */
export interface Remark {
  readonly line: CfgLine
  readonly effect: ImportEffect
  readonly advice: string
  /**
   * Extra text that is printed in parentheses after the line's first words. It never contains a secret.
   */
  readonly detail?: string
  /** The lines that replace this line in the template. */
  readonly instead?: readonly string[]
  /** The lines that the template adds below this one. */
  readonly below?: readonly string[]
}

export function parseCfgLines(text: string): CfgLine[] {
  const lines = text.replace(/[\r\n]+$/, '').split(/\r?\n/)
  return lines.map((line, index) => {
    const spans = splitRawWords(line)
    return { number: index + 1, text: line, spans, words: spans.map(unquote) }
  })
}

export function parseCfgSections(lines: readonly CfgLine[]): CfgSection[] {
  const sections: CfgSection[] = []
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

function newSection(head: CfgLine, above: readonly CfgSection[], depth: number): CfgSection {
  const [kind = '', ...words] = head.words
  const from = words.indexOf('from')
  const isBase = (other: CfgSection) =>
    other.kind === 'defaults' && (from === -1 || other.name === words[from + 1])
  const base = kind === 'defaults' && from === -1 ? undefined : above.findLast(isBase)
  const name = from === 0 ? '' : (words[0] ?? '')
  return { kind, name, head, base, lines: [], servers: [], depth, end: undefined }
}

function addLine(section: CfgSection, line: CfgLine, depth: number): void {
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

/**
 * Finds the last line of the section that begins with the given words. Falls back to the lines that the
 * section inherits from `defaults`.
 */
export function findSetting(
  section: CfgSection | undefined,
  ...firstWords: readonly string[]
): CfgLine | undefined {
  if (section === undefined) return undefined
  const own = section.lines.findLast(({ words }) =>
    firstWords.every((word, index) => words[index] === word),
  )
  return own ?? findSetting(section.base, ...firstWords)
}

export function isHttp(section: CfgSection): boolean {
  return findSetting(section, 'mode')?.words[1] === 'http'
}

export function indentOf(line: CfgLine | undefined): string {
  return /^[ \t]*/.exec(line?.text ?? '')?.[0] || '    '
}

export function asComment(line: CfgLine): string[] {
  return [`${indentOf(line)}# ${line.text.trim()}`]
}

/**
 * Matches the keywords that are followed by a name or another keyword, so that the second word is safe
 * to print.
 */
const KEYWORD_WITH_NAME =
  /^(?:server|server-template|option|no|stats|timeout|user|peer|acl|log|bind|mode|nbproc)$/

/**
 * Returns the first words of a line, for use in messages. The rest is omitted because it may contain a
 * password.
 */
export function formatLineLabel({ words: [keyword = '', ...rest] }: CfgLine): string {
  if (!/^\.?[a-z][\w.-]*$/.test(keyword)) return '' // for example the second half of a wrapped password
  const shown = KEYWORD_WITH_NAME.test(keyword) || SECTIONS.has(keyword) ? rest.slice(0, 1) : []
  return [keyword, ...shown, ...(rest.length > shown.length ? ['…'] : [])].join(' ')
}

const SECRET_WORD = /passw|auth|secret|token|key\b|cookie|bearer|setenv|credential|agent-send|hmac|jwt/i

/** Returns true if the line may contain a secret. */
export function mayHoldSecret({ text, words }: CfgLine): boolean {
  return SECRET_WORD.test(text) || words[0] === 'user'
}
