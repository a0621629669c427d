import { formatOf, print, printJson } from '../output/output.ts'
import { FORMAT_OPTION, type RpcOptions, withRpc } from '../client/rpc.ts'
import { sortedEntries } from '../serf/go-text.ts'
import { printable } from '../output/table.ts'
import type { CommandSpec } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [FORMAT_OPTION],
  examples: ['muster info -o json'],
  connection: 'rpc',
  run: runInfo,
}

async function runInfo(options: RpcOptions): Promise<void> {
  const stats = await withRpc(options, client => client.stats())
  if (formatOf(options) === 'json') return printJson(stats)
  for (const [section, fields] of sortedEntries(stats)) {
    print(`${printable(section)}:`)
    for (const [key, value] of sortedEntries(fields)) print(`\t${printable(`${key} = ${value}`)}`)
  }
}
