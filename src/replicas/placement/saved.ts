import { REPLICAS_MAX } from '../../base/tools/index.ts'

/** The placement state that is saved on disk. Everything else is learned again after a restart. */
export interface SavedPlacement {
  /** The time since each recent restart or wake-up of this agent. */
  readonly returnsMsAgo: readonly number[]
  readonly services: readonly SavedServicePlacement[]
}

export interface SavedServicePlacement {
  readonly name: string
  /** The desired replica count that this host last knew. */
  readonly desired: number
  /** The number of hosts that have the service, including this host and failed hosts. */
  readonly hosts: number
}

const ENTRIES_MAX = 1_000
const HOSTS_MAX = 100_000

/**
 * Validates the saved placement that was read from disk.
 * @param elapsedMs the time since the file was written
 * @returns undefined if `json` is not a `SavedPlacement`
 */
export function parseSavedPlacement(json: unknown, elapsedMs: number): SavedPlacement | undefined {
  const { returnsMsAgo, services } = (json ?? {}) as Record<string, unknown>
  if (!isListOf(returnsMsAgo, isDuration) || !isListOf(services, isSavedService)) return undefined
  const ageMs = isDuration(elapsedMs) ? elapsedMs : 0 // The wall clock can go backward.
  return {
    returnsMsAgo: returnsMsAgo.map(msAgo => msAgo + ageMs),
    services: services.map(({ name, desired, hosts }) => ({ name, desired, hosts })),
  }
}

function isSavedService(json: unknown): json is SavedServicePlacement {
  const { name, desired, hosts } = (json ?? {}) as Record<string, unknown>
  return typeof name === 'string' && isCount(desired, REPLICAS_MAX) && isCount(hosts, HOSTS_MAX)
}

function isListOf<T>(json: unknown, isEntry: (entry: unknown) => entry is T): json is T[] {
  return Array.isArray(json) && json.length <= ENTRIES_MAX && json.every(isEntry)
}

function isDuration(json: unknown): json is number {
  return typeof json === 'number' && Number.isFinite(json) && json >= 0
}

function isCount(json: unknown, max: number): boolean {
  return isDuration(json) && Number.isInteger(json) && json <= max
}
