import { apiRequest } from '../../api/index.ts'
import { printMessage } from '../output/output.ts'
import { printable } from '../output/table.ts'
import { findingsIn } from './doctor.ts'

/** Says after a failed restart that users are affected, if one of the service's pools has no server left. */
export async function warnIfPoolIsEmpty(socket: string, pools: readonly string[]): Promise<void> {
  const report = await apiRequest(socket, 'GET /v1/why').catch(() => undefined)
  const findings = report === undefined ? [] : findingsIn(report).details
  const empty = findings.find(({ code, about }) => code === 'pool-empty' && pools.includes(about))
  if (empty === undefined) return
  printMessage(
    `users are affected: pool ${printable(empty.about)} has no server in traffic. To keep the old version until a new one is ready, set \`port: auto\``,
  )
}
