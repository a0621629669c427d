/** The raw data on a server's card: the server's log, and the evidence from `muster why`. */
import { useSignal } from '@preact/signals'
import { useEffect, useLayoutEffect, useRef } from 'preact/hooks'
import type { LogLineReport, WhyEvidence, WhyFact } from '../../../cluster/api/index.ts'
import { formatDuration, shell } from '../../../base/tools/format.ts'
import { buildWhyLines } from '../../../cluster/api/summary.ts'
import { callApi, repeatWhileVisible } from '../drivers/agent.ts'
import { formatClockTime } from '../formatting.ts'

const LINES_MAX = 60
const PAUSE_MS = 500
/**
 * The number of characters that are compared to find `errorLine` in the log. The agent truncates that
 * line, so only its beginning can match.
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
    return repeatWhileVisible(PAUSE_MS, async signal => {
      const from = after === undefined ? { last: LINES_MAX } : { after, wait: 4_000 }
      try {
        const page = await callApi('GET /v1/logs', { node, service, ...from }, { signal })
        const kept = after === undefined ? [] : (lines.peek() ?? [])
        lines.value = [...kept, ...page.lines].slice(-LINES_MAX)
        // If the service logs faster than we read, skip ahead to the latest lines.
        after = page.more ? undefined : page.next
        problem.value = ''
      } catch (error) {
        if (!signal.aborted) problem.value = (error as Error).message
      }
    })
  }, [node, service])
  const logLines = lines.value ?? []
  const quote = errorLine?.slice(0, QUOTE_CHARACTERS).trim()
  const errorLineIndex = quote ? logLines.findLastIndex(({ line }) => line.includes(quote)) : -1
  const rows = logLines.map(({ line }, index) =>
    index === errorLineIndex ? <mark key="error">{line}</mark> : `${line}\n`,
  )
  const olderCount = logLines.filter(({ at }) => Date.parse(at) < (startedAtMs ?? 0)).length
  if (startedAtMs !== undefined && olderCount > 0)
    rows.splice(olderCount, 0, <b key="start">restarted at {formatClockTime(startedAtMs)}</b>)
  const box = useRef<HTMLDivElement>(null)
  useLayoutEffect(() => {
    const mark = box.current?.querySelector('mark')
    // Don't scroll while the user is reading.
    if (!box.current || !mark || box.current.matches(':hover, :focus')) return
    box.current.scrollTop += mark.getBoundingClientRect().top - box.current.getBoundingClientRect().top
  }, [lines.value, errorLineIndex])
  return (
    <>
      <h3>Recent log</h3>
      <div class="lines">
        <div ref={box} tabIndex={0} role="group" aria-label="Log">
          <pre>
            {lines.value?.length === 0 && 'No output yet'}
            {rows}
          </pre>
        </div>
      </div>
      {problem.value && <p class="hint">The log stopped updating: {problem.value}</p>}
    </>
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
