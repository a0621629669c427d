/** Runs event handler scripts with the same filters, environment and input as Serf. */
export { collectEarlyEvents, EventHandlers, startHandlers } from './event-handlers.ts'
export { parseHandler } from './handler-spec.ts'
