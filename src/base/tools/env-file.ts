import { parseEnv } from 'node:util'

/** Matches the beginning of a line whose value has no quotes. */
const UNQUOTED = /^[ \t]*(?:export[ \t]+)?(\w+)=(?!["'`])/
/** Only a `#` after a space begins a comment, as in shells and Compose. */
const COMMENT = /[ \t]#/

/**
 * Parses the variables in a file such as `.env`. It runs in linear time, because root parses files that
 * other users can write.
 */
export function parseEnvFile(text: string): Record<string, string> {
  const variables = { ...parseEnv(text) } as Record<string, string>
  // Node.js ends a value at each `#`, which cuts secrets such as Django's.
  for (const line of text.split(/[\r\n]/)) {
    const [start, name] = UNQUOTED.exec(line) ?? []
    if (start === undefined || name === undefined) continue
    const [value = ''] = line.slice(start.length).split(COMMENT, 1)
    if (variables[name] === value.split('#', 1)[0]) variables[name] = value.trimEnd()
  }
  return variables
}
