import { formatAddress } from '../../base/index.ts'
import type { RpcEventRecord, SerfMember } from '../../serf/index.ts'
import { formatOf, interruptSignal, print, printJson } from '../output/output.ts'
import { type RpcOptions, withRpc } from '../client/rpc.ts'
import { printable, printableLines } from '../output/table.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'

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

/**
 * Prints the last lines of the agent's log, and then new lines and events until Ctrl-C. With
 * `--since`, prints only events: all after the given index, and then new ones.
 */
async function runMonitor(options: MonitorOptions): Promise<void> {
  const isJson = formatOf(options) === 'json'
  const signal = interruptSignal()
  if (options.since !== undefined)
    return await (await import('./monitor-since.ts')).monitorSince(options, options.since, signal)
  const printLine = (log: string) =>
    isJson ? printJson({ log }, 'compact') : print(printableLines(log))
  const printEvent = (event: RpcEventRecord) =>
    isJson ? printJson(eventJson(event), 'compact') : print(`event ${eventText(event)}`)
  await withRpc(options, async client => {
    const events = await client.events('*', signal)
    const lines = await client.monitor(options.logLevel ?? 'info', signal)
    await Promise.all([printAll(lines, printLine), printAll(events, printEvent)])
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
  const payload = text === '' ? '' : ` payload=${JSON.stringify(text)}`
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
    const memberJson = (member: SerfMember) => {
      return {
        name: member.name,
        addr: formatAddress(member),
        tags: member.tags,
        status: member.status,
      }
    }
    return { event: kind, members: event.members.map(memberJson) }
  }
  const payload = Buffer.from(event.payload).toString()
  return { event: kind, name, ltime, payload, ...(kind === 'user' ? { coalesce: event.coalesce } : {}) }
}
