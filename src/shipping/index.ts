/**
 * shipping: sends all logs of this host to the sinks of `log.ship` (docs/decisions/0036).
 *
 * It reads the logs that are on the disk anyway, and saves a position for each sink when the sink has confirmed.
 * So a restart of the agent or of a sink loses no line, and a service never waits. A record that is sent again
 * has the same id. If lines were deleted before a sink had them, the sink gets a record that says so.
 */
export { Shipper } from './drivers/shipper.ts'
export type { HostLogs, OwnLog } from './host-logs.ts'
