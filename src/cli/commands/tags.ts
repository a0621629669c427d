import type { RpcClient } from '../../gossip/serf/index.ts'
import { type RpcOptions, runOverRpc } from '../client/rpc.ts'
import { type CommandSpec, listOption } from '../options/command-spec.ts'
import { tagsFrom } from '../options/tag-options.ts'
import type { Printer } from '../output/printer.ts'
import { sortedEntries } from '../output/sorted.ts'
import { withAgent } from '../serf/connect.ts'
import { parseOptions, parseTags, type SerfCommand } from '../serf/console.ts'
import { HELP } from '../serf/texts.ts'

export const command: CommandSpec = {
  options: [listOption('--set <KEY=VALUE>', 'set a tag'), listOption('--delete <KEY>', 'remove a tag')],
  examples: ['muster tags --set release=42 --delete canary'],
  connection: 'rpc',
  run: runTags,
}

interface TagsOptions extends RpcOptions {
  readonly set?: readonly string[]
  readonly delete?: readonly string[]
}

export const serfCommand: SerfCommand = async (args, console) => {
  const parsed = parseOptions(console, 'tags', { set: 'list', delete: 'list' }, args)
  if (parsed === undefined) return 1
  const { set = [], delete: removed = [] } = parsed.flags
  if (set.length === 0 && removed.length === 0) {
    console.out(HELP.tags)
    return 1
  }
  return withAgent(console, parsed.flags, 'Error setting tags', async (client, printer) => {
    const changed = parseTags(console, set) // Serf, too, connects before this check
    if (changed === undefined) return 1
    await changeTags(client, printer, changed, removed)
    return 0
  })
}

/** Changes the agent's tags, or prints them if no option is given. */
async function runTags(options: TagsOptions): Promise<void> {
  const changed = tagsFrom(options.set ?? [])
  const hasChanges = options.set !== undefined || options.delete !== undefined
  await runOverRpc(options, async (client, printer) => {
    if (hasChanges) await changeTags(client, printer, changed, options.delete ?? [])
    const { tags = {} } = await client.stats()
    if (!hasChanges) for (const [key, value] of sortedEntries(tags)) printer.data(`${key}=${value}`)
    return { tags }
  })
}

async function changeTags(
  client: RpcClient,
  printer: Printer,
  changed: Record<string, string>,
  removed: readonly string[],
): Promise<void> {
  await client.tags(changed, removed)
  printer.message('Successfully updated agent tags')
}
