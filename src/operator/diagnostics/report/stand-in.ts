/** While no balancer is left, the other hosts send the alert. They share the last message, so one of them sends it. */
import { type Alert, summaryWith } from '../../../cluster/api/index.ts'
import { isBalancer } from '../../../cluster/tags/index.ts'
import type { SharedState } from '../../../cluster/state/index.ts'
import type { EventLog } from '../../../base/event-log/index.ts'
import { poll } from '../../../base/tools/index.ts'
import type { Sources } from '../why/sources.ts'
import { quickReport } from '../why/why.ts'
import { NOTIFIED, Notifier } from './notifier.ts'

interface StandInDeps {
  readonly sources: Sources
  readonly state: SharedState
  readonly eventLog: Pick<EventLog, 'append'>
  /** The setting `notify` that is active. */
  readonly command: () => string | undefined
  /** The values that an error of the command must not show. */
  readonly secrets: () => readonly string[]
}

/** Each host waits for those before it, which may lack `notify`. The others wait no longer than this one. */
const POSITION_MAX = 12

/** Runs `notify` on a host that is no balancer, until the signal aborts. */
export async function standIn(deps: StandInDeps, signal: AbortSignal): Promise<void> {
  const { sources, state, eventLog, command, secrets } = deps
  const { clock, log, serf } = sources
  const node = serf.local().name
  const table = state.table('notified', NOTIFIED)
  const last = () => table.get('no-balancer')?.value
  const notifier = new Notifier({
    clock,
    log,
    node,
    eventLog,
    command,
    secrets,
    file: {
      read: async () => last(),
      write: async notified => {
        if (notified.atMs !== last()?.atMs) await table.set('no-balancer', notified)
      },
    },
    summaryOf: async alerts => summaryWith(alerts, undefined),
    serversSummary: () => '',
  })
  await notifier.load()
  signal.addEventListener('abort', () => notifier.stop())
  let alerts: Alert[] = []
  const tick = async () => {
    const told = notifier.notified?.alerts ?? []
    const alive = serf.members().filter(({ status }) => status === 'alive')
    const hasBalancer = alive.some(({ tags }) => isBalancer(tags))
    if (hasBalancer || command() === undefined) alerts = []
    else if (alerts.length === 0 && serf.members().some(({ tags }) => isBalancer(tags))) {
      const report = await quickReport(sources).catch(() => undefined)
      alerts = report?.alerts.filter(({ code }) => code === 'balancers-down') ?? []
    }
    await notifier.update({
      alerts,
      unknown: hasBalancer ? [] : told.map(({ id }) => id), // the cluster forgets a failed member after a day
      position: Math.min(
        POSITION_MAX,
        alive.filter(({ name, tags }) => name < node && !isBalancer(tags)).length,
      ),
      notified: [last() ?? []].flat(),
    })
  }
  await poll(tick, { pauseMs: 1_000, clock, signal })
}
