import { sortedEntries, sortedRecord } from '../output/sorted.ts'
import type { RpcClient } from '../../gossip/serf/index.ts'
import { withAgent } from './connect.ts'
import { parseOptions, printFormatted, type SerfCommand } from './console.ts'
import { jsonText } from './go-text.ts'

export const serfCommand: SerfCommand = async (args, console) => {
  const parsed = parseOptions(console, 'info', { format: 'text' }, args)
  if (parsed === undefined) return 1
  return withAgent(console, parsed.flags, 'Error querying agent', async client => {
    const stats = await sortedStats(client)
    return printFormatted(console, parsed.flags.format ?? 'text', {
      json: () => jsonText(stats),
      text: () => linesOf(stats).join('\n'),
    })
  })
}

/** The fields of each section. */
type Stats = Record<string, Record<string, string>>

async function sortedStats(client: RpcClient): Promise<Stats> {
  const sections = sortedEntries(await client.stats())
  return Object.fromEntries(sections.map(([name, fields]) => [name, sortedRecord(fields)]))
}

function linesOf(stats: Stats): string[] {
  return Object.entries(stats).flatMap(([section, fields]) => [
    `${section}:`,
    ...Object.entries(fields).map(([key, value]) => `\t${key} = ${value}`),
  ])
}
