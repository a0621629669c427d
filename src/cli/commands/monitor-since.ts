import { apiRequest, type EventReport } from '../../api/index.ts'
import { sleep, systemClock } from '../../base/index.ts'
import { type ApiOptions, socketOf } from '../options/api-options.ts'
import { formatOf, print, printJson, printMessage } from '../output/output.ts'
import { printable } from '../output/table.ts'
import { UsageError } from '../output/usage-error.ts'

/** How long the agent may wait for a new event before it answers. */
const WAIT_MS = 8_000
const RETRY_MS = 500

/**
 * Prints the events of the cluster, each with its index, until `signal` is aborted. If the
 * agent does not answer, asks again until it does, and continues after the last printed event.
 * @param since an index, to print only later events; 0 for all events; `now` for new events
 */
export async function monitorSince(options: ApiOptions, since: string, signal: AbortSignal) {
  const isJson = formatOf(options) === 'json'
  if (since !== 'now' && !/^\d{1,16}$/.test(since))
    throw new UsageError(`--since: "${since}" is not an index; write a number, or now`)
  let lastIndex = since === 'now' ? undefined : Number(since)
  let isUnreachable = false
  while (!signal.aborted) {
    try {
      const query = { wait: WAIT_MS, since: lastIndex }
      const page = await apiRequest(socketOf(options), 'GET /v1/events', query, signal)
      // `--since 0` prints all events that the agent still has, without a message about older
      // ones.
      if (page.missed && lastIndex !== 0)
        printMessage('some events are missing: the agent was restarted, or no longer has them')
      for (const event of page.events) {
        if (isJson) printJson(event, 'compact')
        else print(eventText(event))
      }
      lastIndex = page.last
      isUnreachable = false
    } catch (failure) {
      if (signal.aborted) return
      if (lastIndex === undefined) throw failure // no index to continue from
      if (!isUnreachable)
        printMessage(`cannot read events; continuing after event ${lastIndex} when the agent answers`)
      isUnreachable = true
      await sleep(systemClock, RETRY_MS, signal).catch(() => undefined) // Ctrl-C ends the pause
    }
  }
}

/**
 * Formats an event:
 * `1763714…  2026-11-21T09:34:47.123Z  member-join  web-1 10.0.0.7:7946 a=b`.
 */
function eventText({ index, at, event, members = [], name = '', payload = '' }: EventReport): string {
  const memberTexts = members.map(member => {
    const tags = Object.entries(member.tags).map(([key, value]) => `${key}=${value}`)
    return `${member.name} ${member.address} ${tags.join(',')}`.trimEnd()
  })
  const details = [...memberTexts, name, payload].filter(text => text !== '')
  return printable([index, at, event, details.join('; ')].join('  '))
}
