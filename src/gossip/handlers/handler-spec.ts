import { MusterError } from '../../base/tools/index.ts'
import { describeFilter, type EventFilter, EventFilterError, parseEventFilters } from '../serf/index.ts'

/** An event handler: a script, and the events for which it runs. */
export interface HandlerSpec {
  /** At least one filter. The script runs once for each filter that matches, as in Serf. */
  readonly filters: readonly EventFilter[]
  /** A command for `/bin/sh -c`. */
  readonly script: string
}

/** Thrown if a handler's filter names an unknown kind of event. */
class HandlerSpecError extends MusterError {
  readonly code = 'AGENT_HANDLER'
}

/**
 * Parses a handler of the form `[FILTER[,FILTER…]=]SCRIPT`. As in Serf 0.10, the text before the first
 * `=` is always read as filters, so a script that contains `=` needs an explicit filter:
 * `*=handler.sh --x=1`.
 * @throws HandlerSpecError if a filter names an unknown kind of event
 */
export function parseHandler(spec: string): HandlerSpec {
  const filtersEnd = spec.indexOf('=')
  const script = spec.slice(filtersEnd + 1)
  try {
    return { filters: parseEventFilters(filtersEnd < 0 ? '' : spec.slice(0, filtersEnd)), script }
  } catch (cause) {
    if (!(cause instanceof EventFilterError)) throw cause
    const message = `"${describeFilter(cause.filter)}" is not an event, so "${script}" would never run`
    throw new HandlerSpecError(message, { cause })
  }
}
