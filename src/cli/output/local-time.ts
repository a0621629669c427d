/** Formats a time as ISO 8601 in the local time zone: `2026-11-21T09:34:47.123`. */
export function formatLocalIso(ms: number): string {
  return new Date(ms - new Date(ms).getTimezoneOffset() * 60_000).toISOString().replace('Z', '')
}

/** Returns the local time zone at the time `ms`, for example `UTC` or `UTC+01:00`. */
export function formatUtcOffset(ms: number): string {
  const minutes = -new Date(ms).getTimezoneOffset()
  if (minutes === 0) return 'UTC'
  const hoursAndMinutes = new Date(Math.abs(minutes) * 60_000).toISOString().slice(11, 16)
  return `UTC${minutes < 0 ? '-' : '+'}${hoursAndMinutes}`
}
