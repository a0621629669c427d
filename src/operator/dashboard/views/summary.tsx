import type { HealthReport } from '../../../cluster/api/index.ts'
import { alertText } from '../../../base/tools/alert-type.ts'
import { setMute } from '../drivers/mutes.ts'
import { summary } from '../summary.ts'
import { hasManyPools, isMuted, mayMute, troubledPools } from '../pools.ts'
import { contact, isLive, mutes, nowMs, past, place, report } from '../state.ts'
import { clock, moment, sentence } from '../words.ts'
import { openCard } from './card.tsx'
import { Mark } from './mark.tsx'
import { Command, Text } from './text.tsx'

/** The number of alerts that are shown. More are folded, so that the rest of the page stays in sight. */
const ALERTS_SHOWN = 3
/**
 * A summary up to this length uses the large font. A longer summary uses a smaller font, to fit one
 * line.
 */
const LARGE_CHARACTERS_MAX = 60

export function Summary() {
  const { status, headline, alert, detail = alert && sentence(alert.description) } = summary.value
  const title = alert?.summary ?? ''
  const isQuiet = status === 'degraded' && isMuted(title)
  const next = isLive.value && !isQuiet ? alert?.next : undefined
  const isSmall = hasManyPools.value || headline.length > LARGE_CHARACTERS_MAX
  const isTrusted = past.value !== undefined || contact.value === 'live'
  return (
    <>
      <section class={`summary ${isQuiet ? 'muted' : status} ${isSmall ? 'small' : ''}`}>
        {past.value?.report && (
          <p class="then">At {clock(past.value.atMs, nowMs.peek())} this page said:</p>
        )}
        <div aria-live="polite">
          <h1>
            <Text text={headline} />
          </h1>
        </div>
        {status === 'degraded' && <Mute title={title} />}
        {detail && (
          <p class="detail">
            <Text text={detail} />
          </p>
        )}
        {next && (
          <p class="next">
            <b>Next:</b> <Text text={next.advice} /> {next.command && <Command text={next.command} />}
          </p>
        )}
      </section>
      {report.value && isTrusted && <OtherAlerts report={report.value} />}
    </>
  )
}

/** The button that mutes a known fault for a day. A muted fault loses its colour, but its text stays. */
function Mute({ title }: { title: string }) {
  if (!mayMute.value) return null
  const untilMs = isMuted(title) ? mutes.value[title] : undefined
  return (
    <button
      type="button"
      class="mute"
      title="For a day, in this browser. It does not hold while requests fail. notify still runs."
      onClick={() => setMute(title, untilMs === undefined)}
    >
      {untilMs === undefined ? 'Mute' : `Muted here until ${moment(untilMs, true)} · Undo`}
    </button>
  )
}

/**
 * Lists the alerts that are not already shown elsewhere: in the summary, in an expanded pool, or in the
 * list of refused containers.
 */
function OtherAlerts({ report: { alerts } }: { report: HealthReport }) {
  const isOverview = !place.value.pool && !place.value.view
  const shownIds = (isOverview && hasManyPools.value ? troubledPools.value : []).flatMap(({ pool }) =>
    pool.servers.map(({ id }) => id),
  )
  const all = alerts.filter(
    ({ id, severity, isInhibited, labels }) =>
      severity !== 'info' &&
      !isInhibited &&
      id !== summary.value.alert?.id &&
      !shownIds.includes(labels.server ?? ''),
  )
  const loud = all.filter(alert => !isMuted(alert.summary))
  const muted = all.filter(alert => isMuted(alert.summary))
  if (all.length === 0) return null
  const shown = loud.length > ALERTS_SHOWN + 1 ? ALERTS_SHOWN : loud.length
  const folded = [...loud.slice(shown), ...muted]
  const counts = [
    loud.length > shown && `${loud.length - shown} more`,
    muted.length > 0 && `${muted.length} muted`,
  ]
  return (
    <section class="alerts">
      {loud.length > 0 && <h2>Also needs a look</h2>}
      <div>
        <ul>{loud.slice(0, shown).map(alertItem)}</ul>
        {folded.length > 0 && (
          <details>
            <summary>{counts.filter(Boolean).join(', ')}</summary>
            <ul>{folded.map(alertItem)}</ul>
          </details>
        )}
      </div>
    </section>
  )
}

function alertItem(alert: HealthReport['alerts'][number], index: number) {
  const { server } = alert.labels
  const words = (
    <span>
      <Text text={sentence(alertText(alert))} />
    </span>
  )
  return (
    <li key={index}>
      <Mark shape="look" />
      {server === undefined ? (
        words
      ) : (
        <button type="button" onClick={() => openCard(server)}>
          {words}
        </button>
      )}
      <Mute title={alert.summary} />
    </li>
  )
}
