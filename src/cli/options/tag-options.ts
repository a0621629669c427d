import { UsageError } from '../../base/tools/index.ts'

/**
 * Parses arguments of the form `KEY=VALUE`.
 * @throws UsageError if an argument has a different form
 */
export function parseTags(texts: readonly string[]): Record<string, string> {
  const invalid = texts.find(text => text.indexOf('=') <= 0)
  if (invalid !== undefined) throw new UsageError(`"${invalid}" is not a tag; write KEY=VALUE`)
  return Object.fromEntries(
    texts.map(text => [text.slice(0, text.indexOf('=')), text.slice(text.indexOf('=') + 1)]),
  )
}
