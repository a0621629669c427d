import { apiRequest, type EventReport } from '../../cluster/api/index.ts'
import { formatAddress, quote, sleep, systemClock } from '../../base/tools/index.ts'
import type { Decoded } from '../../base/codec/index.ts'
import type { RpcEventRecord, SerfMember } from '../../gossip/serf/index.ts'
import { type RpcOptions, withRpc } from '../client/rpc.ts'
import { type ApiOptions, socketOf } from '../options/api-options.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'
import { formatOf, interruptSignal, print, printJson, printMessage } from '../output/output.ts'
import { printable, printableLines } from '../output/table.ts'
import { UsageError } from '../output/usage-error.ts'
import { runOrPrintError, withAgent } from '../serf/connect.ts'
import { parseOptions, printError, printLine, type SerfCommand } from '../serf/console.ts'
import { formatGoValue } from '../serf/go-text.ts'

export const command: CommandSpec = {
  options: [
    option('--log-level <LEVEL>', 'trace, debug, info, warn or err (default: info)'),
    // Each event has a number, its index. This option reads events from the HTTP API.
    option('--since <INDEX>', 'only events after an index, 0 (all) or "now" (new ones)'),
  ],
  examples: ['muster monitor --since 1763714087123000'],
  connection: 'rpc',
  run: runMonitor,
}

interface MonitorOptions extends RpcOptions {
  readonly logLevel?: string
  readonly since?: string
}

const REMOTE_ENDED =
  '\nRemote side ended the monitor! This usually means that the\nremote side has exited or crashed.'

export const serfCommand: SerfCommand = async (args, console) => {
  const parsed = parseOptions(console, 'monitor', { 'log-level': 'text' }, args)
  if (parsed === undefined) return 1
  const signal = console.interruptSignal()
  return withAgent(console, parsed.flags, 'Error starting stream', async client => {
    const events = await client.events('*', signal)
    return runOrPrintError(console, 'Error starting monitor', async () => {
      const lines = await client.monitor(parsed.flags['log-level'] ?? 'INFO', signal)
      await Promise.race([
        printAll(events, ({ fields }) => console.out(serfEventText(fields))),
        printAll(lines, line => printLine(console, line)),
      ]).catch(() => undefined) // a failed connection is reported like a closed one
      if (!signal.aborted) return printError(console, REMOTE_ENDED)
      await Promise.allSettled([lines.stop(), events.stop()])
      return 0
    })
  })
}

/**
 * Prints the last lines of the agent's log, and then new lines and events until Ctrl-C. With
 * `--since`, prints only events: all after the given index, and then new ones.
 */
async function runMonitor(options: MonitorOptions): Promise<void> {
  const isJson = formatOf(options) === 'json'
  const signal = interruptSignal()
  if (options.since !== undefined) return await monitorSince(options, options.since, signal)
  const printLog = (log: string) =>
    isJson ? printJson({ log }, 'compact') : print(printableLines(log))
  const printEvent = (event: RpcEventRecord) =>
    isJson ? printJson(eventJson(event), 'compact') : print(`event ${eventText(event)}`)
  await withRpc(options, async client => {
    const events = await client.events('*', signal)
    const lines = await client.monitor(options.logLevel ?? 'info', signal)
    await Promise.all([printAll(lines, printLog), printAll(events, printEvent)])
  })
}

async function printAll<T>(items: AsyncIterable<T>, printItem: (item: T) => void): Promise<void> {
  for await (const item of items) printItem(item)
}

/**
 * Formats an event: `member-join n2 10.0.0.2:7946 alive role=db` or `user deploy ltime=3 …`.
 */
export function eventText(event: RpcEventRecord): string {
  if (event.kind !== 'user' && event.kind !== 'query')
    return `${printable(event.kind)} ${event.members.map(memberText).join('; ')}`
  const text = Buffer.from(event.payload).toString()
  const payload = text === '' ? '' : ` payload=${quote(text)}`
  const coalesce = event.kind === 'user' ? ` coalesce=${event.coalesce}` : ''
  return `${event.kind} ${printable(event.name)} ltime=${event.ltime}${coalesce}${payload}`
}

function memberText(member: SerfMember): string {
  const tags = Object.entries(member.tags).map(([key, value]) => ` ${key}=${value}`)
  return printable(`${member.name} ${formatAddress(member)} ${member.status}${tags.join('')}`)
}

function eventJson(event: RpcEventRecord): object {
  const { kind, name, ltime } = event
  if (kind !== 'user' && kind !== 'query') {
    const memberFields = (member: SerfMember) => {
      return {
        name: member.name,
        addr: formatAddress(member),
        tags: member.tags,
        status: member.status,
      }
    }
    return { event: kind, members: event.members.map(memberFields) }
  }
  const payload = Buffer.from(event.payload).toString()
  return { event: kind, name, ltime, payload, ...(kind === 'user' ? { coalesce: event.coalesce } : {}) }
}

function serfEventText(fields: ReadonlyMap<string, Decoded>): string {
  const lines = Array.from(fields, ([name, value]) => `\t${name}: ${formatGoValue(value)}\n`)
  return `Event Info:\n${lines.join('')}`
}

/** How long the agent may wait for a new event before it answers. */
const WAIT_MS = 8_000
const RETRY_MS = 500

/**
 * Prints the events of the ring, each with its index, until `signal` is aborted. If the
 * agent does not answer, asks again until it does, and continues after the last printed event.
 * @param since an index, to print only later events; 0 for all events; `now` for new events
 */
async function monitorSince(options: ApiOptions, since: string, signal: AbortSignal) {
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
        else print(indexedEventText(event))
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
function indexedEventText({
  index,
  at,
  event,
  members = [],
  name = '',
  payload = '',
}: EventReport): string {
  const memberTexts = members.map(member => {
    const tags = Object.entries(member.tags).map(([key, value]) => `${key}=${value}`)
    return `${member.name} ${member.address} ${tags.join(',')}`.trimEnd()
  })
  const details = [...memberTexts, name, payload].filter(text => text !== '')
  return printable([index, at, event, details.join('; ')].join('  '))
}
