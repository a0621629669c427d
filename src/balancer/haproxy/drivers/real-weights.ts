import { parseAvoided, SHOW_AVOIDED } from '../file/avoid-host.ts'
import type { RuntimeSession } from './runtime-socket.ts'

/**
 * Finds the real weights of servers that HAProxy shows with a weight of 0 only because a retry is avoiding their host
 * (`file/avoid-host.ts`). Without this, the agent would take that weight for somebody's manual change.
 * @param zeroed the servers that were just seen with a weight of 0, as `backend/server`
 * @returns the real weights of those that Lua knows
 */
export async function readRealWeights(
  session: RuntimeSession,
  zeroed: readonly string[],
): Promise<Map<string, number>> {
  if (zeroed.length === 0) return new Map()
  const avoided = parseAvoided(await session.command(SHOW_AVOIDED))
  return new Map([...avoided].filter(([server]) => zeroed.includes(server)))
}
