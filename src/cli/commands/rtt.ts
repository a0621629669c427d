import { MusterError } from '../../base/index.ts'
import { type Coordinate, distanceS, type RpcClient } from '../../serf/index.ts'
import { formatOf, print, printJson } from '../output/output.ts'
import { type RpcOptions, withRpc } from '../client/rpc.ts'
import type { CommandSpec } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [],
  examples: ['muster rtt web-1 web-2'],
  connection: 'rpc',
  run: (options, args) => runRtt(options, args),
}

/** Thrown if a member is unknown, or has not measured any round trip yet. */
class NoCoordinateError extends MusterError {
  readonly code = 'CLI_NO_COORDINATE'
}

async function runRtt(options: RpcOptions, names: readonly string[]): Promise<void> {
  await withRpc(options, async client => {
    const from = names[0] ?? ''
    const to = names[1] ?? (await client.stats())['agent']?.['name'] ?? ''
    const seconds = distanceS(await coordinateOf(client, from), await coordinateOf(client, to))
    const rttMs = (seconds * 1000).toFixed(3)
    if (formatOf(options) === 'json') printJson({ from, to, rttMs: Number(rttMs) })
    else print(`Estimated ${from} <-> ${to} rtt: ${rttMs} ms`)
  })
}

async function coordinateOf(client: RpcClient, name: string): Promise<Coordinate> {
  const coordinate = await client.coordinate(name)
  if (coordinate !== undefined) return coordinate
  const advice = 'A member has a coordinate some seconds after it has joined'
  throw new NoCoordinateError(`Could not find a coordinate for node "${name}". ${advice}`)
}
