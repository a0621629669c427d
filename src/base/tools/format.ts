/** Formats values for display. This file has no imports, so that the dashboard can use it too. */

/**
 * Matches characters that control a terminal, begin a new line, or change the direction of the text.
 */
export const CONTROL_CHARACTERS = /[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}]/gu

const QUOTE_LENGTH_MAX = 160
const AGENT_QUOTE_LENGTH_MAX = 1_000
/**
 * Matches a shell argument that quoting can't make safe: one that looks like an option, contains a
 * control character, or is so long that a message might truncate it. It also matches an argument with
 * an apostrophe. Escaping an apostrophe needs a backslash, and a JSON log would double that backslash,
 * which would break a command copied from the log.
 */
const UNQUOTABLE = /^-|['\p{C}\p{Zl}\p{Zp}]|.{256}/u
const MIB = 2 ** 20

/**
 * Formats a duration in the largest unit that fits, rounded down: `42 s`, `3 m`, `2 h`, `9 d`.
 */
export function formatAge(ms: number): string {
  const seconds = Math.max(0, Math.floor(ms / 1000))
  if (seconds < 60) return `${seconds} s`
  if (seconds < 3_600) return `${Math.floor(seconds / 60)} m`
  return seconds < 86_400 ? `${Math.floor(seconds / 3_600)} h` : `${Math.floor(seconds / 86_400)} d`
}

/**
 * Formats a duration more finely than `formatAge`, rounded: `300 ms`, `90 s`, `3 min`, `30 h`, `2 days`.
 */
export function formatDuration(ms: number): string {
  if (ms < 1000) return `${Math.round(ms)} ms`
  if (ms < 120_000) return `${Math.round(ms / 1000)} s`
  if (ms < 7_200_000) return `${Math.round(ms / 60_000)} min`
  return ms < 172_800_000 ? `${Math.round(ms / 3_600_000)} h` : `${Math.floor(ms / 86_400_000)} days`
}

/** Formats a number with its noun: `1 session`, `1,204 sessions`. */
export function formatCount(count: number, noun: string): string {
  return `${formatNumber(count)} ${noun}${count === 1 ? '' : 's'}`
}

/**
 * Adds thousands separators, so that 4310 becomes `4,310`. Avoids `toLocaleString`, which would load
 * the locale data for all languages into the agent.
 */
export function formatNumber(number: number): string {
  return String(number).replace(/(?<=^\d+)(?=(\d{3})+(\.|$))/g, ',')
}

/**
 * Wraps an untrusted string in double quotes, and escapes all `CONTROL_CHARACTERS` in it.
 * `JSON.stringify` alone would not escape DEL, the C1 controls or the bidirectional controls.
 */
export function quote(text: string): string {
  const escaped = (character: string) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`
  return JSON.stringify(text).replace(CONTROL_CHARACTERS, escaped)
}

/**
 * Quotes another program's output, shortened to a single line.
 * @returns undefined if the output is empty
 */
export function quoteLine(text: string | undefined): string | undefined {
  const line = typeof text === 'string' ? toOneLine(text) : ''
  return line === '' ? undefined : quote(shorten(line, QUOTE_LENGTH_MAX))
}

/**
 * Marks a message as a quote from another agent, so that nobody mistakes it for advice from this agent.
 */
export function quoteAgentMessage(node: string, text: string): string {
  const { text: plain, sources } = unquoteAgentMessages(text)
  const from = sources.length > 0 ? `, according to ${sources.join(' and ')}` : ''
  const line = toOneLine(plain.replace(/\p{C}/gu, ' ').replace(/[«»]/g, '"'))
  return `«${shorten(line, AGENT_QUOTE_LENGTH_MAX)}${shorten(from, QUOTE_LENGTH_MAX)}» (says ${node})`
}

/**
 * Removes the quote marks that `quoteAgentMessage` added, and returns the plain text along with the names of
 * the quoted agents. A caller that displays the text must show `sources` next to it.
 */
export function unquoteAgentMessages(marked: string): { text: string; sources: string[] } {
  const sources = new Set<string>()
  const text = marked.replace(/«([^«»]*)» \(says ([\w.:-]+)\)/g, (_, words: string, node: string) => {
    sources.add(node)
    return words
  })
  return { text, sources: [...sources] }
}

/** Replaces each run of white space by one space. */
export function toOneLine(text: string): string {
  return text.replace(/\s+/g, ' ').trim()
}

/** Truncates a string to `lengthMax` characters, and appends `…` if anything was removed. */
export function shorten(text: string, lengthMax: number): string {
  return text.length > lengthMax ? `${text.slice(0, lengthMax)}…` : text
}

/** Formats a size: `512 B`, `12 KiB`, `3 MiB`, `2.0 GiB`, `40 GiB`. */
export function formatBytes(bytes: number): string {
  if (bytes < 1024) return `${bytes} B`
  if (bytes < MIB) return `${Math.round(bytes / 1024)} KiB`
  const mib = bytes / MIB
  return mib < 1000 ? `${Math.round(mib)} MiB` : `${(mib / 1024).toFixed(mib < 10_240 ? 1 : 0)} GiB`
}

/**
 * A template tag for shell commands that people may copy and run. It quotes each value if necessary,
 * and expands a list into several arguments. A missing or unsafe value is replaced with the placeholder
 * `NAME`. `test/repository/commands.test.ts` rejects any other way of putting a value into a command.
 */
export function shell(
  parts: TemplateStringsArray,
  ...values: readonly (string | number | readonly string[] | undefined)[]
): string {
  const toArgument = (value: unknown) => {
    const word = Number.isFinite(value) ? String(value) : value
    return typeof word === 'string' && !UNQUOTABLE.test(word) ? shellQuote(word) : 'NAME'
  }
  return String.raw({ raw: parts }, ...values.map(value => [value].flat().map(toArgument).join(' ')))
}

/** Quotes a string, if necessary, so that a shell treats it as one literal argument. */
export function shellQuote(word: string): string {
  return /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`
}

/**
 * Replaces control characters with U+FFFD, so that text from other members can't manipulate the
 * terminal.
 */
export function printable(text: string): string {
  return text.replace(CONTROL_CHARACTERS, '\uFFFD')
}

/** Like `printable`, but keeps tabs. Use it for a single line of a program's output. */
export function printableLine(text: string): string {
  return text.split('\t').map(printable).join('\t')
}

/** Like `printable`, but keeps newlines and tabs. */
export function printableLines(text: string): string {
  return text.replace(CONTROL_CHARACTERS, char => (char === '\n' || char === '\t' ? char : '\uFFFD'))
}
