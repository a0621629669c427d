const QUOTE_LENGTH_MAX = 160

/**
 * Formats a duration in the largest unit that fits, rounded down: `42 s`, `3 m`, `2 h`, `9 d`.
 */
export function formatAge(ms: number): string {
  const seconds = Math.max(0, Math.floor(ms / 1000))
  if (seconds < 60) return `${seconds} s`
  if (seconds < 3_600) return `${Math.floor(seconds / 60)} m`
  return seconds < 86_400 ? `${Math.floor(seconds / 3_600)} h` : `${Math.floor(seconds / 86_400)} d`
}

/** Formats a number with its noun: `1 session`, `2 sessions`. */
export function formatCount(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? '' : 's'}`
}

/** Quotes a text of another program, shortened to one line. @returns undefined for an empty text */
export function quoteLine(text: string | undefined): string | undefined {
  const line = typeof text === 'string' ? toOneLine(text) : ''
  return line === '' ? undefined : JSON.stringify(shorten(line, QUOTE_LENGTH_MAX))
}

/** Replaces each run of white space by one space. */
export function toOneLine(text: string): string {
  return text.replace(/\s+/g, ' ').trim()
}

/** Cuts a text, and marks the cut. */
export function shorten(text: string, lengthMax: number): string {
  return text.length > lengthMax ? `${text.slice(0, lengthMax)}…` : text
}

/** Formats a size in its largest whole unit: `512 B`, `12 KiB`, `3 MiB`. */
export function formatBytes(bytes: number): string {
  if (bytes < 1024) return `${bytes} B`
  return bytes < 2 ** 20 ? `${Math.round(bytes / 1024)} KiB` : `${Math.round(bytes / 2 ** 20)} MiB`
}
