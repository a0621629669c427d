/**
 * How far a log has been read. For the event log, `offset` is the index of the last record that was
 * read.
 */
export interface Position {
  readonly generation: string
  readonly offset: number
}

/** Maps the name of each log to its position. A log that is missing here is read from offset 0. */
export type Positions = ReadonlyMap<string, Position>

/**
 * The names of the agent's own log and of the event log. They can't collide with a service's log,
 * because service names can't contain a dot.
 */
export const AGENT_LOG = 'muster.agent'
export const HISTORY = 'muster.history'

/** Returns one line for each log, with its name, generation and offset: `web 8f3k2j9x0a1b2c 1200`. */
export function formatPositions(positions: Positions): string {
  const lines = [...positions].map(
    ([log, { generation, offset }]) => `${log} ${generation} ${offset}\n`,
  )
  return lines.sort().join('')
}

/**
 * Parses the output of `formatPositions`. A damaged line is skipped, so its log is sent again from the
 * start.
 */
export function parsePositions(text: string): Map<string, Position> {
  const lines = [...text.matchAll(/^(.+) (\w+) (\d{1,15})\n/gm)]
  return new Map(
    lines.map(([, log = '', generation = '', offset]) => [log, { generation, offset: Number(offset) }]),
  )
}

/**
 * Returns the offset at which to continue reading a log. It is 0 if the position belongs to another
 * generation of the log.
 */
export function resolveResumeOffset(generation: string, position: Position | undefined): number {
  return position?.generation === generation ? position.offset : 0
}
