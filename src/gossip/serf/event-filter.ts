import { MusterError } from '../../base/tools/index.ts'
import { type ConflictLostEvent, MEMBER_EVENT_KINDS, type SerfEvent } from './events.ts'

/**
 * The events that event handlers and RPC streams can receive. `conflict-lost` is excluded because only
 * the agent itself handles it.
 */
export type HandledEvent = Exclude<SerfEvent, ConflictLostEvent>

/** One filter of a handler or stream: `*`, a kind of event, `user:NAME` or `query:NAME`. */
export interface EventFilter {
  readonly kind: string
  /** The exact name of a user event or query. Empty if any name matches. */
  readonly name: string
}

/** Thrown if a filter names an unknown kind of event. The whole list of filters is then refused. */
export class EventFilterError extends MusterError {
  readonly code = 'SERF_EVENT_FILTER'
  readonly filter: EventFilter

  constructor(filter: EventFilter) {
    const known = `*, ${KINDS.join(', ')}, user:NAME and query:NAME`
    super(`Unknown event kind '${describeFilter(filter)}'; the known kinds are ${known}`)
    this.filter = filter
  }
}

const KINDS: readonly string[] = [...MEMBER_EVENT_KINDS, 'user', 'query']

/**
 * Parses a list of filters such as `member-join,user:deploy`. An empty string means `*` (serf-rpc
 * §4.7).
 * @throws EventFilterError if an event kind is unknown, is empty or contains a space
 */
export function parseEventFilters(text: string): EventFilter[] {
  return (text === '' ? '*' : text).split(',').map(parseFilter)
}

export function describeFilter(filter: EventFilter): string {
  return filter.name === '' ? filter.kind : `${filter.kind}:${filter.name}`
}

export function matchesFilter({ kind, name }: EventFilter, event: HandledEvent): boolean {
  if (kind === '*') return true
  if (kind !== event.kind) return false
  return name === '' || ('name' in event && event.name === name)
}

/** Parses one filter. Only filters for user events and queries can have a name after a colon. */
function parseFilter(text: string): EventFilter {
  const colon = /^(user|query):/.test(text) ? text.indexOf(':') : text.length
  const filter = { kind: text.slice(0, colon), name: text.slice(colon + 1) }
  if (filter.kind !== '*' && !KINDS.includes(filter.kind)) throw new EventFilterError(filter)
  return filter
}
