/** The raw data on a server's card: the server's log, and the evidence from `muster why`. */
import { useSignal } from '@preact/signals'
import type { ComponentChildren } from 'preact'
import { useEffect, useLayoutEffect, useRef } from 'preact/hooks'
import type { LogLineReport, WhyEvidence, WhyFact } from '../../../cluster/api/index.ts'
import { formatDuration, shell, shorten } from '../../../base/tools/format.ts'
import { buildWhyLines } from '../../../cluster/api/summary.ts'
import { callApi, repeatWhileVisible } from '../drivers/agent.ts'
import { CHARACTERS_MAX, formatClockTime } from '../formatting.ts'

/** Enough for a long Java stack trace with its causes. */
const LINES_MAX = 300
const PAUSE_MS = 500
/**
 * The number of characters that are compared to find `errorLine` in the log. The agent shortens that
 * line, so only its beginning, up to the first `…`, can match.
 */
const QUOTE_CHARACTERS = 60

interface Props {
  readonly node: string
  readonly service: string
  /** The time at which the service's current process started. */
  readonly startedAtMs?: number | undefined
  readonly errorLine: string | undefined
}

export function Log({ node, service, startedAtMs, errorLine }: Props) {
  const lines = useSignal<readonly LogLineReport[] | undefined>(undefined)
  const problem = useSignal('')
  useEffect(() => {
    let after: string | undefined
    let linesWhileBehind = 0
    return repeatWhileVisible(PAUSE_MS, async signal => {
      const from = after === undefined ? { last: LINES_MAX } : { after, wait: 4_000 }
      try {
        const page = await callApi('GET /v1/logs', { node, service, ...from }, { signal })
        const kept = after === undefined ? [] : (lines.peek() ?? [])
        lines.value = [...kept, ...page.lines].slice(-LINES_MAX)
        // If the service logs faster than we read, skip ahead to the latest lines.
        linesWhileBehind = page.more ? linesWhileBehind + page.lines.length : 0
        after = linesWhileBehind < LINES_MAX ? page.next : undefined
        if (after === undefined) linesWhileBehind = 0
        problem.value = ''
      } catch (error) {
        if (!signal.aborted) problem.value = (error as Error).message
      }
    })
  }, [node, service])
  // The enlarged log doesn't update, so that the lines being read can't scroll away.
  const enlarged = useSignal<readonly LogLineReport[] | undefined>(undefined)
  const marks = { startedAtMs, errorLine }
  return (
    <>
      <h3>
        Recent log{' '}
        <button type="button" class="more" onClick={() => (enlarged.value = lines.value)}>
          Enlarge
        </button>
      </h3>
      <Lines lines={lines.value} lengthMax={CHARACTERS_MAX} {...marks} />
      {problem.value && <p class="hint">The log stopped updating: {problem.value}</p>}
      {enlarged.value && (
        <Dialog title={`Log of ${service} on ${node}`} onClose={() => (enlarged.value = undefined)}>
          <Lines lines={enlarged.value} lengthMax={Infinity} {...marks} />
        </Dialog>
      )}
    </>
  )
}

interface LinesProps extends Pick<Props, 'startedAtMs' | 'errorLine'> {
  /** Undefined while the log is loading. */
  readonly lines: readonly LogLineReport[] | undefined
  /** Longer lines are truncated. */
  readonly lengthMax: number
}

/** Shows log lines in a box that scrolls to the error, or else to the newest line. */
function Lines({ lines, lengthMax, startedAtMs, errorLine }: LinesProps) {
  const logLines = lines ?? []
  const quote = errorLine?.split('…').find(Boolean)?.slice(0, QUOTE_CHARACTERS).trim()
  const errorLineIndex = quote ? logLines.findLastIndex(({ line }) => line.includes(quote)) : -1
  const rows = logLines
    .map(({ line }) => shorten(line, lengthMax))
    .map((line, index) => (index === errorLineIndex ? <mark key="error">{line}</mark> : `${line}\n`))
  const olderCount = logLines.filter(({ at }) => Date.parse(at) < (startedAtMs ?? 0)).length
  if (startedAtMs !== undefined && olderCount > 0)
    rows.splice(olderCount, 0, <b key="start">restarted at {formatClockTime(startedAtMs)}</b>)
  const box = useRef<HTMLDivElement>(null)
  // Not a layout effect, because a dialog has no layout until its own layout effect has opened it.
  useEffect(() => {
    const mark = box.current?.querySelector('mark')
    // Don't scroll while the user is reading a log that updates.
    if (!box.current || !mark || box.current.matches(':is(:hover, :focus):not(dialog *)')) return
    box.current.scrollTop += mark.getBoundingClientRect().top - box.current.getBoundingClientRect().top
  }, [lines, errorLineIndex])
  return (
    <div class="lines">
      <div ref={box} tabIndex={0} role="group" aria-label="Log">
        <pre>
          {lines?.length === 0 && 'No output yet'}
          {rows}
        </pre>
      </div>
    </div>
  )
}

interface DialogProps {
  readonly title: string
  readonly onClose: () => void
  readonly children: ComponentChildren
}

function Dialog({ title, onClose, children }: DialogProps) {
  const dialog = useRef<HTMLDialogElement>(null)
  useLayoutEffect(() => dialog.current?.showModal(), [])
  // Keys don't reach the page's shortcuts, because Esc would also close the card.
  return (
    <dialog
      ref={dialog}
      aria-label={title}
      onClose={onClose}
      onKeyDown={event => event.stopPropagation()}
    >
      <header>
        <h2>{title}</h2>
        <button type="button" class="tool" onClick={() => dialog.current?.close()}>
          Close
        </button>
      </header>
      {children}
    </dialog>
  )
}

/**
 * Shows the output of `muster why` for a server in a collapsed section. Loads it only when the user
 * expands the section, because the agent then sends requests to the server.
 */
export function Evidence({ name }: { name: string }) {
  const text = useSignal('')
  const load = async () => {
    text.value = 'Asking…'
    text.value = await callApi('GET /v1/why', { what: name }).then(
      why =>
        [...buildWhyLines(why).map(line => line.text), ...why.evidence.map(evidenceText)].join('\n\n'),
      (error: Error) => error.message,
    )
  }
  return (
    <details class="evidence" onToggle={event => void (event.currentTarget.open && load())}>
      <summary>
        Evidence <code>{shell`muster why ${name}`}</code>
      </summary>
      <pre>{text.value}</pre>
    </details>
  )
}

function evidenceText({ from, seenBy, facts }: WhyEvidence): string {
  const rows = Object.entries(facts).map(([key, fact]) => {
    const label = key.replace(/Ms$/, '').replace(/[A-Z]/g, start => ` ${start.toLowerCase()}`)
    return `  ${label}: ${factText(key, fact)}`
  })
  return [`${from}, as ${seenBy} sees it`, ...rows].join('\n')
}

function factText(key: string, fact: WhyFact): string {
  if (typeof fact === 'object') return fact.map(line => `\n    ${line}`).join('')
  if (typeof fact === 'boolean') return fact ? 'yes' : 'no'
  return typeof fact === 'number' && key.endsWith('Ms') ? formatDuration(fact) : String(fact)
}
