import { withAgent } from './connect.ts'
import { parseOptions, parseTags, printLine, type SerfCommand } from './console.ts'
import { HELP } from './texts.ts'

export const serfCommand: SerfCommand = async (args, console) => {
  const parsed = parseOptions(console, 'tags', { set: 'list', delete: 'list' }, args)
  if (parsed === undefined) return 1
  const { set = [], delete: removed = [] } = parsed.flags
  if (set.length === 0 && removed.length === 0) {
    console.out(HELP.tags)
    return 1
  }
  return withAgent(console, parsed.flags, 'Error setting tags', async client => {
    const changed = parseTags(console, set) // Serf, too, connects before this check
    if (changed === undefined) return 1
    await client.tags(changed, removed)
    printLine(console, 'Successfully updated agent tags')
    return 0
  })
}
