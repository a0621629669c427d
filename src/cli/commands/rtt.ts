import { messageOf, MusterError } from '../../base/tools/index.ts'
import { type Coordinate, distanceS, type RpcClient } from '../../gossip/serf/index.ts'
import { agentName, runOverRpc } from '../client/rpc.ts'
import type { CommandSpec } from '../options/command-spec.ts'
import type { Printer } from '../output/printer.ts'
import { withAgent } from '../serf/connect.ts'
import { parseOptions, printError, printErrorAndHelp, type SerfCommand } from '../serf/console.ts'
import { quote } from '../serf/go-text.ts'

export const command: CommandSpec = {
  options: [],
  examples: ['muster rtt web-1 web-2'],
  connection: 'rpc',
  run: (options, [from = '', to]) =>
    runOverRpc(options, async (client, printer) =>
      estimateRtt(client, printer, from, to ?? (await agentName(client))),
    ),
}

export const serfCommand: SerfCommand = async (args, console) => {
  const parsed = parseOptions(console, 'rtt', {}, args)
  if (parsed === undefined) return 1
  return withAgent(console, parsed.flags, 'Error querying agent', async (client, printer) => {
    const [from, other, ...more] = parsed.rest
    if (from === undefined || more.length > 0)
      return printErrorAndHelp(console, 'rtt', 'One or two node names must be specified')
    const to = other ?? (await agentName(client))
    try {
      await estimateRtt(client, printer, from, to)
      return 0
    } catch (failure) {
      const prefix = failure instanceof NoCoordinateError ? '' : 'Error getting coordinates: '
      return printError(console, `${prefix}${messageOf(failure)}`)
    }
  })
}

/** Thrown if a member is unknown, or has not measured any round trip yet. */
class NoCoordinateError extends MusterError {
  readonly code = 'CLI_NO_COORDINATE'
}

async function estimateRtt(client: RpcClient, printer: Printer, from: string, to: string) {
  const seconds = distanceS(await coordinateOf(client, from), await coordinateOf(client, to))
  const rttMs = (seconds * 1000).toFixed(3)
  printer.data(`Estimated ${from} <-> ${to} rtt: ${rttMs} ms`)
  return { from, to, rttMs: Number(rttMs) }
}

async function coordinateOf(client: RpcClient, name: string): Promise<Coordinate> {
  const coordinate = await client.coordinate(name)
  if (coordinate !== undefined) return coordinate
  throw new NoCoordinateError(`Could not find a coordinate for node ${quote(name)}`)
}
