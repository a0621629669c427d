import type { Alert } from '../../../cluster/api/index.ts'
import { alertHeadline, formatSummaryCount, toPlainAlert } from '../../../cluster/api/summary.ts'
import { shorten } from '../../../base/tools/format.ts'
import { openEntry } from '../entries.ts'
import { runState, summary } from '../summary.ts'
import { contact, isLive, nowMs, past, report } from '../state.ts'
import { formatClockTime, toFullSentence, withFinalPeriod } from '../formatting.ts'
import { findCardId } from '../workers.ts'
import { openCard } from './card.tsx'
import { useTruncatedList } from './lists.tsx'
import { Mark } from './mark.tsx'
import { Command, Text } from './text.tsx'

type PlainAlert = ReturnType<typeof toPlainAlert>

/**
 * The number of alerts that are shown initially. Further alerts are collapsed, so that the rest of the
 * page stays visible.
 */
const ALERTS_SHOWN = 3
/**
 * The maximum length of each half of the headline. The first half gives the request count, and the
 * second half the alert.
 */
const HALF_CHARACTERS_MAX = 250
const SHAPES = { info: 'change', warning: 'look', critical: 'out' } as const

export function Summary() {
  const { status, headline, count } = summary.value
  const alert = summary.value.alert && toPlainAlert(summary.value.alert)
  const { active, newer } = (runState.value && openEntry.value?.application) || {}
  const { detail = alert?.description ?? (active ? undefined : newer?.reason) } = summary.value
  const counted =
    count && runState.value
      ? active && formatSummaryCount({ ...count, name: undefined })
      : count && formatSummaryCount(count)
  const first = [runState.value, counted].filter(Boolean).join(' ')
  const halves = alert ? [first, alertHeadline(alert)] : [runState.value ? first : headline, '']
  const [counts = '', trouble = ''] = halves.map(half => shorten(half, HALF_CHARACTERS_MAX))
  return (
    <>
      <section class={`summary ${status}`}>
        {past.value?.report && <p class="then">At {formatClockTime(past.value.atMs, nowMs.peek())}:</p>}
        {/* Screen readers announce only the alert, because the counts change every second. */}
        <h1>
          <span>
            <Text text={counts} />
          </span>{' '}
          <em aria-live="polite">
            <Text text={trouble} />
          </em>
        </h1>
        {detail && (
          <p class="detail">
            <Text text={toFullSentence(detail)} />
          </p>
        )}
        {alert && <NextStep alert={alert} />}
      </section>
      {(past.value || contact.value === 'live') && <OtherAlerts named={alert} />}
    </>
  )
}

/**
 * Lists the alerts other than the one in the headline, except those that are inhibited by another
 * alert. Alerts with the severity `info` appear only in the view of an application or pool.
 */
function OtherAlerts({ named }: { named: Alert | undefined }) {
  const all = (openEntry.value ?? report.value)?.alerts ?? []
  const [shown, more] = useTruncatedList(
    all.filter(
      ({ id, severity, isInhibited }) =>
        id !== named?.id && !isInhibited && (openEntry.value || severity !== 'info'),
    ),
    ALERTS_SHOWN,
  )
  if (shown.length === 0) return null
  return (
    <section class="alerts" aria-label="Other alerts">
      <ul>
        {shown.map(alert => (
          <OtherAlert key={alert.id} alert={toPlainAlert(alert)} />
        ))}
      </ul>
      {more}
    </section>
  )
}

function OtherAlert({ alert }: { alert: PlainAlert }) {
  const server = findCardId(alert)
  const words = (
    <b title={alert.description}>
      <Text text={alertHeadline(alert)} />
    </b>
  )
  return (
    <li>
      <Mark shape={SHAPES[alert.severity]} />
      {server === undefined ? (
        words
      ) : (
        <button type="button" onClick={() => openCard(server)}>
          {words}
        </button>
      )}
      <NextStep alert={alert} />
    </li>
  )
}

function NextStep({ alert: { next, sources } }: { alert: PlainAlert }) {
  const source = sources.length > 0 && (
    <small title="Muster cannot verify what another host reports">
      Reported by {sources.join(', ')}.{' '}
    </small>
  )
  if (!isLive.value) return source ? <p class="next">{source}</p> : null
  return (
    <p class="next">
      {source}
      <b>Next:</b> <Text text={next.command ? `${next.advice}:` : withFinalPeriod(next.advice)} />{' '}
      {next.command && <Command text={next.command} />}
    </p>
  )
}
