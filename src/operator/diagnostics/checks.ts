/**
 * Fetches everything that `muster doctor` shows from an agent. This file doesn't load the rest of the
 * diagnostics module.
 */
import { type Alert, apiRequest } from '../../cluster/api/index.ts'

export interface Checks {
  /** The alerts of `muster why`. */
  readonly alerts: readonly Alert[]
  readonly singlePoints: readonly string[]
  readonly publicMembers: readonly string[]
  readonly needsKey?: boolean | undefined
}

/**
 * Fetches the results of the checks from the agent that listens on `socket`.
 * @throws if the agent does not respond
 */
export async function fetchDoctorChecks(socket: string): Promise<Checks> {
  const { alerts, needsKey } = await apiRequest(socket, 'GET /v1/why')
  // If this second request fails, still return the alerts.
  const { lines = [], publicMembers = [] } =
    (await apiRequest(socket, 'GET /internal/single-points', {}).catch(() => undefined)) ?? {}
  return { alerts, singlePoints: lines, publicMembers, needsKey }
}
