import { parseEnv } from 'node:util'

/** Matches `NAME=a#b`. Only a `#` after a space begins a comment, as in shells and Compose. */
const VALUE_WITH_HASH =
  /^[ \t]*(?:export[ \t]+)?(\w+)=((?!["'`])[^#\r\n]*?(?<![ \t])#.*?)(?:[ \t]+#.*)?[ \t]*$/gm

/** Reads the variables in a file such as `.env`. */
export function parseEnvFile(text: string): Record<string, string> {
  const variables = { ...parseEnv(text) } as Record<string, string>
  // Node.js ends a value at each `#`, which cuts secrets such as Django's.
  for (const [, name = '', value = ''] of text.matchAll(VALUE_WITH_HASH))
    if (variables[name] === value.split('#', 1)[0]) variables[name] = value
  return variables
}
