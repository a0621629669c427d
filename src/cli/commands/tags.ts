import { printable } from '../../base/tools/index.ts'
import { withoutInternalTags } from '../../cluster/tags/tags.ts'
import { type RpcOptions, withRpc } from '../client/rpc.ts'
import { type CommandSpec, listOption } from '../options/command-spec.ts'
import { parseTags } from '../options/tag-options.ts'
import { resolveOutputFormat, print, printJson } from '../output/output.ts'
import { sortedRecord } from '../output/sorted.ts'

export const command: CommandSpec = {
  options: [
    listOption('--set <KEY=VALUE>', 'add a tag, or change its value'),
    listOption('--delete <KEY>', 'remove a tag'),
  ],
  notes: 'To keep changes across agent restarts, set cluster.tags_file.',
  examples: ['muster tags --set rack=b4 --delete spare'],
  connection: 'rpc',
  run: runTags,
}

interface TagsOptions extends RpcOptions {
  readonly set?: readonly string[]
  readonly delete?: readonly string[]
}

async function runTags(options: TagsOptions): Promise<void> {
  const changed = parseTags(options.set ?? [])
  const tags = await withRpc(options, async client => {
    if ((options.set ?? options.delete) !== undefined) await client.updateTags(changed, options.delete)
    return sortedRecord((await client.stats())['tags'] ?? {})
  })
  if (resolveOutputFormat(options) === 'json') return printJson({ tags })
  for (const [key, value] of Object.entries(withoutInternalTags(tags)))
    print(printable(`${key}=${value}`))
}
