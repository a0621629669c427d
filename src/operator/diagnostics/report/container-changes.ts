import type { ReportChange } from '../../../cluster/api/index.ts'
import type { LabeledServerStatus } from '../../../balancer/routes/index.ts'

/**
 * For this long after a host is first seen, its containers are not listed as changes, because they may
 * already have been running for a long time.
 */
const FIRST_LIST_MS = 15_000
const NAMED_MAX = 4

/** Detects when labeled containers start or stop. The event log doesn't record these events. */
export class ContainerChanges {
  /** The hosts that are alive, each with the names of its running containers. */
  #hosts = new Map<string, { readonly sinceMs: number; readonly running: readonly string[] }>()

  /**
   * Returns the containers that have started or stopped since the previous call, as changes for the
   * report.
   * @param alive the names of the members that are alive
   */
  findChanges(
    labeledServers: readonly LabeledServerStatus[],
    alive: readonly string[],
    atMs: number,
  ): ReportChange[] {
    const byHost = Map.groupBy(labeledServers, ({ container }) => container.host)
    const before = this.#hosts
    this.#hosts = new Map()
    return alive.flatMap(host => {
      const { sinceMs = atMs, running: earlier = [] } = before.get(host) ?? {}
      // A container that the load balancer refuses has no address here even though it is still running,
      // so don't treat it as stopped.
      const running = byHost
        .get(host)
        ?.filter(
          ({ address, reason, container }) =>
            address !== undefined ||
            (earlier.includes(container.name) && reason?.code !== 'container-stopped'),
        )
      const names = [...new Set(running?.map(({ container }) => container.name))]
      this.#hosts.set(host, { sinceMs, running: names })
      if (atMs - sinceMs < FIRST_LIST_MS) return []
      const stopped = earlier.filter(name => !names.includes(name))
      const started = names.filter(name => !earlier.includes(name))
      return [
        ...toChangeRows(stopped, `stopped on ${host}`, atMs),
        ...toChangeRows(started, `started on ${host}`, atMs),
      ]
    })
  }
}

function toChangeRows(names: readonly string[], event: string, atMs: number): ReportChange[] {
  const whats =
    names.length > NAMED_MAX ? [`${names.length} containers`] : names.map(name => `Container ${name}`)
  return whats.map(what => ({ atMs, what: `${what} ${event}`, why: '', who: '', isFault: false }))
}
