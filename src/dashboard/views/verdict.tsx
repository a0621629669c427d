import type { HealthReport } from '../../api/index.ts'
import { shorten } from '../../base/format.ts'
import { setMute } from '../drivers/mutes.ts'
import { headline } from '../headline.ts'
import { hasManySites, isMuted, mayMute, troubledSites } from '../sites.ts'
import { contact, isLive, mutes, nowMs, past, place, report } from '../state.ts'
import { clock, moment, sentence } from '../words.ts'
import { openCard } from './card.tsx'
import { Mark } from './mark.tsx'
import { Command, Text } from './text.tsx'

/** More problems than these are folded, so that the rest of the page stays in sight. */
const PROBLEMS_SHOWN = 3
/** A long name must not push the half about users out of sight. */
const HALF_CHARACTERS_MAX = 140
/** A longer headline gets smaller type, so that it stays on one line. */
const LARGE_CHARACTERS_MAX = 60

export function Verdict() {
  const { harm, trouble, users, detail } = headline.value
  const halves = [
    <em key="trouble">
      <Text text={shorten(trouble, HALF_CHARACTERS_MAX)} />
    </em>,
    users && ' ',
    users && (
      <span key="users">
        <Text text={shorten(users, HALF_CHARACTERS_MAX)} />
      </span>
    ),
  ]
  const isQuiet = harm === 'reserve' && isMuted(trouble)
  const next = isLive.value && !isQuiet ? report.value?.next : undefined
  const isSmall = hasManySites.value || trouble.length + users.length > LARGE_CHARACTERS_MAX
  const isTrusted = past.value !== undefined || contact.value === 'live'
  return (
    <>
      <section class={`verdict ${isQuiet ? 'muted' : harm} ${isSmall ? 'small' : ''}`}>
        {past.value?.report && (
          <p class="then">At {clock(past.value.atMs, nowMs.peek())} this page said:</p>
        )}
        <div aria-live="polite">
          <h1>{harm === 'users' ? halves.reverse() : halves}</h1>
        </div>
        {harm === 'reserve' && <Mute trouble={trouble} />}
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
      {report.value && isTrusted && <Problems report={report.value} />}
    </>
  )
}

/** Takes the colour from a known trouble for a day. Its words stay on the page. */
function Mute({ trouble }: { trouble: string }) {
  if (!mayMute.value) return null
  const untilMs = isMuted(trouble) ? mutes.value[trouble] : undefined
  return (
    <button
      type="button"
      class="mute"
      title="For a day, in this browser. It does not hold while requests fail. on_harm still runs."
      onClick={() => setMute(trouble, untilMs === undefined)}
    >
      {untilMs === undefined ? 'Mute' : `Muted here until ${moment(untilMs, true)} · Undo`}
    </button>
  )
}

/** Lists the problems that the headline is not about, and that no open site or refusal shows. */
function Problems({ report: { problems } }: { report: HealthReport }) {
  const isOverview = !place.value.site && !place.value.view
  const shownIds = (isOverview && hasManySites.value ? troubledSites.value : []).flatMap(({ pool }) =>
    pool.servers.map(({ id }) => id),
  )
  const all = problems.filter(
    ({ server = '', isRefusal }) => !shownIds.includes(server) && !(isOverview && isRefusal),
  )
  const loud = all.filter(({ trouble }) => !isMuted(trouble))
  const muted = all.filter(({ trouble }) => isMuted(trouble))
  if (all.length === 0) return null
  const shown = loud.length > PROBLEMS_SHOWN + 1 ? PROBLEMS_SHOWN : loud.length
  const folded = [...loud.slice(shown), ...muted]
  const counts = [
    loud.length > shown && `${loud.length - shown} more`,
    muted.length > 0 && `${muted.length} muted`,
  ]
  return (
    <section class="problems">
      {loud.length > 0 && <h2>Also needs a look</h2>}
      <div>
        <ul>{loud.slice(0, shown).map(problemItem)}</ul>
        {folded.length > 0 && (
          <details>
            <summary>{counts.filter(Boolean).join(', ')}</summary>
            <ul>{folded.map(problemItem)}</ul>
          </details>
        )}
      </div>
    </section>
  )
}

function problemItem(
  { server, trouble, sentence: text }: HealthReport['problems'][number],
  index: number,
) {
  const words = (
    <span>
      <Text text={sentence(text)} />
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
      <Mute trouble={trouble} />
    </li>
  )
}
