/** Serf's log levels, from the most detailed to the most severe. */
const LEVELS: readonly string[] = ['TRACE', 'DEBUG', 'INFO', 'WARN', 'ERR']

/**
 * Returns a predicate that accepts log lines of the given level or a more severe level, as well as
 * lines without a level. A line's level appears in brackets, such as `[INFO]` (serf-rpc §4.8).
 * @returns undefined if `level` is unknown
 */
export function createLogLineFilter(level: string): ((line: string) => boolean) | undefined {
  const lowest = LEVELS.indexOf(level.toUpperCase())
  if (lowest < 0) return undefined
  return line => {
    const lineLevel = LEVELS.indexOf(/\[(.*?)\]/.exec(line)?.[1] ?? '')
    return lineLevel < 0 || lineLevel >= lowest
  }
}
