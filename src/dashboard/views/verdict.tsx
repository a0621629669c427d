import type { HealthReport } from '../../api/index.ts'
import { headline } from '../headline.ts'
import { contact, isLive, nowMs, past, report } from '../state.ts'
import { clock, cut, sentence } from '../words.ts'
import { openCard } from './card.tsx'
import { Mark } from './mark.tsx'
import { Command, Text } from './text.tsx'

/** More problems than these are folded, so that the rest of the page stays in sight. */
const PROBLEMS_SHOWN = 3
/** A long name must not push the half about users out of sight. */
const HALF_CHARACTERS_MAX = 140

export function Verdict() {
  const { harm, trouble, users, detail } = headline.value
  const halves = [
    <em key="trouble">
      <Text text={cut(trouble, HALF_CHARACTERS_MAX)} />
    </em>,
    users && ' ',
    users && (
      <span key="users">
        <Text text={cut(users, HALF_CHARACTERS_MAX)} />
      </span>
    ),
  ]
  const next = isLive.value ? report.value?.next : undefined
  const isTrusted = past.value !== undefined || contact.value === 'live'
  return (
    <>
      <section class={`verdict ${harm}`}>
        {past.value?.report && (
          <p class="then">At {clock(past.value.atMs, nowMs.peek())} this page said:</p>
        )}
        <div aria-live="polite">
          <h1>{harm === 'users' ? halves.reverse() : halves}</h1>
        </div>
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

/** Lists the problems that the headline is not about. */
function Problems({ report: { problems } }: { report: HealthReport }) {
  const items = problems.map(({ server, sentence: text }, index) => (
    <li key={index}>
      <Mark shape="look" />
      {server === undefined ? (
        <span>
          <Text text={sentence(text)} />
        </span>
      ) : (
        <button type="button" onClick={() => openCard(server)}>
          <span>
            <Text text={sentence(text)} />
          </span>
        </button>
      )}
    </li>
  ))
  if (items.length === 0) return null
  const shown = items.length > PROBLEMS_SHOWN + 1 ? PROBLEMS_SHOWN : items.length
  return (
    <section class="problems">
      <h2>Also needs a look</h2>
      <div>
        <ul>{items.slice(0, shown)}</ul>
        {items.length > shown && (
          <details>
            <summary>{items.length - shown} more</summary>
            <ul>{items.slice(shown)}</ul>
          </details>
        )}
      </div>
    </section>
  )
}
