import { withAgent } from './connect.ts'
import { parseOptions, printErrorAndHelp, printLine, type SerfCommand } from './console.ts'
import { TOO_MANY_ARGUMENTS } from './texts.ts'

export const serfCommand: SerfCommand = async (args, console) => {
  const parsed = parseOptions(console, 'event', { coalesce: 'boolean' }, args)
  if (parsed === undefined) return 1
  const [name, payload = '', ...more] = parsed.rest
  if (name === undefined) return printErrorAndHelp(console, 'event', 'An event name must be specified.')
  if (more.length > 0) return printErrorAndHelp(console, 'event', TOO_MANY_ARGUMENTS)
  const coalesce = parsed.flags.coalesce ?? true
  return withAgent(console, parsed.flags, 'Error sending event', async client => {
    await client.event(name, Buffer.from(payload), coalesce)
    printLine(console, `Event '${name}' dispatched! Coalescing enabled: ${coalesce}`)
    return 0
  })
}
