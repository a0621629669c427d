import type { ScaleHost } from './responses/index.ts'

const HOSTS_MAX = 8

/**
 * Describes how many replicas run on each host, for example
 * `2 on web-1, 1 on web-2, none on web-3 (drained)`. The CLI and the dashboard both use this text.
 */
export function describeReplicasByHost(hosts: readonly ScaleHost[]): string {
  const notedFirst = hosts.toSorted((a, b) => Number(b.note !== '') - Number(a.note !== ''))
  const shown = new Set(notedFirst.slice(0, HOSTS_MAX))
  const places = hosts
    .filter(host => shown.has(host))
    .map(({ name, serving, starting, note }) => {
      const notes = [starting > 0 && `${starting} starting`, note].filter(Boolean).join(', ')
      return `${serving || 'none'} on ${name}${notes && ` (${notes})`}`
    })
  const others = hosts.filter(host => !shown.has(host))
  const serving = others.reduce((sum, host) => sum + host.serving, 0)
  return [
    ...places,
    ...(others.length > 0 ? [`${serving || 'none'} on ${others.length} more`] : []),
  ].join(', ')
}
