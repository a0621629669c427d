/**
 * Finds the values that versions before format 5 read differently from an env file. Such a value may be an
 * encryption key, so it must not change unnoticed. This file does no I/O.
 */

const ASSIGNMENT =
  /^[ \t\uFEFF]*(?:export[ \t]+)?([^\s=#]+)[ \t]*=(?:[ \t]*("[^"]*"|'[^']*'|`[^`]*`)|([^\n]*))/gm

export interface RereadValue {
  readonly name: string
  readonly former: string
  /** Undefined if the file no longer sets the variable. */
  readonly current: string | undefined
}

/**
 * @param raw the file as those versions decoded it: as UTF-8, with U+FFFD for each invalid byte
 * @param current the variables in that file, by today's rules
 */
export function listRereadValues(
  raw: string,
  current: Readonly<Record<string, string>>,
): RereadValue[] {
  const assignments = raw.replaceAll('\r', '').matchAll(ASSIGNMENT)
  const values = assignments.map(([, name = '', quoted, plain = '']) => {
    if (quoted === undefined) return [name, (plain.split(/[ \t]#/, 1)[0] ?? '').trim()] as const
    const value = quoted.slice(1, -1)
    return [name, quoted.startsWith('"') ? value.replaceAll('\\n', '\n') : value] as const
  })
  return [...new Map(values)].flatMap(([name, former]) =>
    former === current[name] ? [] : { name, former, current: current[name] },
  )
}

/** Lists the values that those versions read differently if the file had an encoding such as Windows-1252. */
export function listGarbledValues(current: Readonly<Record<string, unknown>>): RereadValue[] {
  return Object.entries(current).flatMap(([name, value]) => {
    const former = String(value).replace(/[^\0-\x7f]/g, '\uFFFD')
    return former === String(value) ? [] : { name, former, current: String(value) }
  })
}
