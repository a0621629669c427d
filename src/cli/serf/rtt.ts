import { distanceS } from '../../gossip/serf/index.ts'
import { runOrPrintError, withAgent } from './connect.ts'
import { parseOptions, printError, printErrorAndHelp, printLine, type SerfCommand } from './console.ts'
import { quote } from './go-text.ts'

export const serfCommand: SerfCommand = async (args, console) => {
  const parsed = parseOptions(console, 'rtt', {}, args)
  if (parsed === undefined) return 1
  return withAgent(console, parsed.flags, 'Error querying agent', async client => {
    const [from, other, ...more] = parsed.rest
    if (from === undefined || more.length > 0)
      return printErrorAndHelp(console, 'rtt', 'One or two node names must be specified')
    const to = other ?? (await client.agentName())
    const printUnknown = (name: string) =>
      printError(console, `Could not find a coordinate for node ${quote(name)}`)
    return runOrPrintError(console, 'Error getting coordinates', async () => {
      const start = await client.coordinate(from)
      if (start === undefined) return printUnknown(from)
      const end = await client.coordinate(to)
      if (end === undefined) return printUnknown(to)
      const rttMs = (distanceS(start, end) * 1000).toFixed(3)
      printLine(console, `Estimated ${from} <-> ${to} rtt: ${rttMs} ms`)
      return 0
    })
  })
}
