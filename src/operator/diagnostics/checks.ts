/** Asks an agent for all that `muster doctor` shows. It loads nothing else of this module. */
import { type Alert, apiRequest } from '../../cluster/api/index.ts'

export interface Checks {
  /** The alerts of `muster why`. */
  readonly alerts: readonly Alert[]
  readonly singlePoints: readonly string[]
  readonly publicMembers: readonly string[]
  readonly needsKey?: boolean | undefined
}

/** @throws if the agent does not answer */
export async function askForChecks(socket: string): Promise<Checks> {
  const { alerts, needsKey } = await apiRequest(socket, 'GET /v1/why')
  // These need the agent's own socket.
  const { lines = [], publicMembers = [] } =
    (await apiRequest(socket, 'GET /internal/single-points', {}).catch(() => undefined)) ?? {}
  return { alerts, singlePoints: lines, publicMembers, needsKey }
}
