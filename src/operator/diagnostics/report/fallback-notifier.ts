/**
 * When no load balancer is alive, the remaining hosts send the notification about that outage. They
 * tell each other which message was sent last, so that only one of them sends it.
 */
import { type Alert, buildSummary } from '../../../cluster/api/index.ts'
import { isBalancer } from '../../../cluster/tags/index.ts'
import type { SharedState } from '../../../cluster/state/index.ts'
import type { EventLog } from '../../../base/event-log/index.ts'
import { poll } from '../../../base/tools/index.ts'
import type { Sources } from '../why/sources.ts'
import { buildQuickReport } from '../why/why.ts'
import { NOTIFIED, Notifier } from './notifier.ts'

interface FallbackNotifierDeps {
  readonly sources: Sources
  readonly state: SharedState
  readonly eventLog: Pick<EventLog, 'append'>
  /** Returns the current value of the `notify` setting. */
  readonly command: () => string | undefined
  readonly commandSecrets: () => readonly string[]
  /** Returns the secrets that must not appear in the command's error messages. */
  readonly secrets: () => readonly string[]
}

/**
 * The maximum number of other hosts that this host waits for before it sends a notification. Hosts take
 * turns in order of their names. The wait is limited because the earlier hosts may not have `notify`
 * set, in which case they never send anything.
 */
const POSITION_MAX = 12

/** Runs the notifier on a host that is not a load balancer, until `signal` aborts. */
export async function runFallbackNotifier(
  deps: FallbackNotifierDeps,
  signal: AbortSignal,
): Promise<void> {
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
    summaryOf: async alerts => buildSummary(alerts, undefined),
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
      const report = await buildQuickReport(sources).catch(() => undefined)
      alerts = report?.alerts.filter(({ code }) => code === 'balancers-down') ?? []
    }
    await notifier.update({
      alerts,
      // Keep the reported alert unresolved until a load balancer is back. The alert would otherwise end
      // after a day, when the cluster forgets the failed load balancers.
      unknown: hasBalancer ? [] : told.map(({ id }) => id),
      position: Math.min(
        POSITION_MAX,
        alive.filter(({ name, tags }) => name < node && !isBalancer(tags)).length,
      ),
      notified: [last() ?? []].flat(),
    })
  }
  await poll(tick, { pauseMs: 1_000, clock, signal })
}
