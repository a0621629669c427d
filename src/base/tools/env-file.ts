/** Matches one `NAME=value` assignment. A quoted value can span several lines. */
const ASSIGNMENT =
  /^[ \t\uFEFF]*(?:export[ \t]+)?([^\s=#]+)[ \t]*=(?:[ \t]*("[^"]*"|'[^']*'|`[^`]*`)|([^\n]*))/gm
/** Only a `#` after a space begins a comment, as in shells and Compose. */
const COMMENT = /[ \t]#/

/**
 * Parses the environment variables in a file such as `.env`. Parsing takes linear time, so that another
 * user can't stall a root process with a crafted file. Node's `parseEnv` isn't used, because it
 * truncates a secret at any `#` and its other rules vary between versions.
 */
export function parseEnvFile(text: string): Record<string, string> {
  const assignments = [...text.replaceAll('\r', '').matchAll(ASSIGNMENT)]
  return Object.fromEntries(
    assignments.map(([, name = '', quoted, plain = '']) => {
      if (quoted === undefined) return [name, (plain.split(COMMENT, 1)[0] ?? '').trim()]
      const value = quoted.slice(1, -1)
      return [name, quoted.startsWith('"') ? value.replaceAll('\\n', '\n') : value]
    }),
  )
}
