import { stringify } from 'yaml'

/** Writes a value as YAML in one printable line, whatever it contains. */
export function inline(value: unknown): string {
  if (Array.isArray(value)) return `[${value.map(inline).join(', ')}]`
  if (typeof value === 'string' && /^[\w/][\w./-]*$/.test(value)) return scalar(value)
  const escaped = (unit: string) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`
  return JSON.stringify(value).replaceAll(/[^ -~]/g, escaped)
}

/** Writes a text as YAML, with quotes only if it needs them. */
export function scalar(text: string): string {
  return stringify(text, { lineWidth: 0, blockQuote: false }).trim()
}
