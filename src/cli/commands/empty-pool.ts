import { printable } from '../../base/tools/index.ts'
import { apiRequest } from '../../cluster/api/index.ts'
import { printMessage } from '../output/output.ts'

/**
 * Prints a warning if a failed restart left one of `pools` without servers. `node` and `service`
 * identify the restart that failed.
 */
export async function warnIfPoolIsEmpty(
  socket: string,
  pools: readonly string[],
  { node, service }: { readonly node: string | undefined; readonly service: string },
): Promise<void> {
  const report = await apiRequest(socket, 'GET /v1/why').catch(() => undefined)
  const subjects = report?.alerts.flatMap(({ code, labels }) =>
    code === 'pool-empty' ? labels.subject : [],
  )
  const empty = subjects?.find(pool => pools.includes(pool))
  if (empty === undefined) return
  const status = await apiRequest(socket, 'GET /v1/status', { node }).catch(() => undefined)
  const hasFixedPort = status?.services.some(
    ({ name, hasAutoPort }) => name === service && !hasAutoPort,
  )
  const advice = hasFixedPort
    ? '. To keep the old version running until the new one is ready, set `port: auto`'
    : ''
  printMessage(`pool ${printable(empty)} has no server in rotation${advice}`)
}
