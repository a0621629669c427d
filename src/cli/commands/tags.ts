import { formatOf, print, printJson, report } from '../output/output.ts'
import { type RpcOptions, withRpc } from '../client/rpc.ts'
import { sortedEntries } from '../serf/go-text.ts'
import { printable } from '../output/table.ts'
import { tagsFrom } from '../options/tag-options.ts'
import { type CommandSpec, listOption } from '../options/command-spec.ts'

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

/** Changes the agent's tags, or prints them if no option is given. */
async function runTags(options: TagsOptions): Promise<void> {
  const changed = tagsFrom(options.set ?? [])
  const removed = options.delete ?? []
  const hasChanges = options.set !== undefined || options.delete !== undefined
  const tags = await withRpc(options, async client => {
    if (hasChanges) await client.tags(changed, removed)
    return (await client.stats())['tags'] ?? {}
  })
  if (hasChanges) return report(options, 'Successfully updated agent tags', { tags })
  if (formatOf(options) === 'json') return printJson({ tags })
  for (const [key, value] of sortedEntries(tags)) print(printable(`${key}=${value}`))
}
