import type { Decoded } from '../../base/codec/index.ts'
import { runOrPrintError, withAgent } from './connect.ts'
import { parseOptions, printError, printLine, type SerfCommand } from './console.ts'
import { formatGoValue } from './go-text.ts'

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
        printAll(events, ({ fields }) => console.out(eventText(fields))),
        printAll(lines, line => printLine(console, line)),
      ]).catch(() => undefined) // a failed connection is reported like a closed one
      if (!signal.aborted) return printError(console, REMOTE_ENDED)
      await Promise.allSettled([lines.stop(), events.stop()])
      return 0
    })
  })
}

async function printAll<T>(items: AsyncIterable<T>, printItem: (item: T) => void): Promise<void> {
  for await (const item of items) printItem(item)
}

function eventText(fields: ReadonlyMap<string, Decoded>): string {
  const lines = Array.from(fields, ([name, value]) => `\t${name}: ${formatGoValue(value)}\n`)
  return `Event Info:\n${lines.join('')}`
}
