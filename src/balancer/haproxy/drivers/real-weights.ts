import { parseAvoidedServerWeights, SHOW_AVOIDED } from '../file/avoid-host.ts'
import type { RuntimeSession } from './runtime-socket.ts'

/**
 * Finds the real weights of servers that HAProxy shows with a weight of 0 only because a retry is
 * avoiding their host (see `file/avoid-host.ts`). Without this, the agent would mistake the zero weight
 * for a manual change.
 * @param zeroed the servers that were just seen with a weight of 0, as `backend/server`
 * @returns the real weight of each of these servers that the Lua script has a record of
 */
export async function readRealWeights(
  session: RuntimeSession,
  zeroed: readonly string[],
): Promise<Map<string, number>> {
  if (zeroed.length === 0) return new Map()
  const avoided = parseAvoidedServerWeights(await session.command(SHOW_AVOIDED))
  return new Map([...avoided].filter(([server]) => zeroed.includes(server)))
}
