import { UsageError } from '../output/usage-error.ts'

/** Parses arguments of the form `KEY=VALUE`. @throws UsageError for other forms */
export function tagsFrom(texts: readonly string[]): Record<string, string> {
  return Object.fromEntries(
    texts.map(text => {
      const equalsAt = text.indexOf('=')
      if (equalsAt <= 0) throw new UsageError(`"${text}" is not a tag; write KEY=VALUE`)
      return [text.slice(0, equalsAt), text.slice(equalsAt + 1)]
    }),
  )
}
