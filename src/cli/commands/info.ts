import { formatOf, print, printJson } from '../output/output.ts'
import { type RpcOptions, withRpc } from '../client/rpc.ts'
import { sortedEntries } from '../serf/go-text.ts'
import { printable } from '../output/table.ts'

export async function runInfo(options: RpcOptions): Promise<void> {
  const stats = await withRpc(options, client => client.stats())
  if (formatOf(options) === 'json') return printJson(stats)
  for (const [section, fields] of sortedEntries(stats)) {
    print(`${printable(section)}:`)
    for (const [key, value] of sortedEntries(fields)) print(`\t${printable(`${key} = ${value}`)}`)
  }
}
