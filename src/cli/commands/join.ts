import type { RpcClient } from '../../gossip/serf/index.ts'
import { type RpcOptions, runOverRpc } from '../client/rpc.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'
import type { Printer } from '../output/printer.ts'
import { withAgent } from '../serf/connect.ts'
import { parseOptions, printErrorAndHelp, type SerfCommand } from '../serf/console.ts'

export const command: CommandSpec = {
  options: [option('--replay', 'also receive old user events')],
  examples: ['muster join 10.0.0.2 10.0.0.3:7946'],
  connection: 'rpc',
  run: (options: JoinOptions, addresses) =>
    runOverRpc(options, (client, printer) => join(client, printer, addresses, options.replay === true)),
}

interface JoinOptions extends RpcOptions {
  readonly replay?: boolean
}

export const serfCommand: SerfCommand = async (args, console) => {
  const parsed = parseOptions(console, 'join', { replay: 'boolean' }, args)
  if (parsed === undefined) return 1
  if (parsed.rest.length === 0)
    return printErrorAndHelp(console, 'join', 'At least one address to join must be specified.')
  return withAgent(console, parsed.flags, 'Error joining the cluster', async (client, printer) => {
    await join(client, printer, parsed.rest, parsed.flags.replay === true)
    return 0
  })
}

async function join(
  client: RpcClient,
  printer: Printer,
  addresses: readonly string[],
  replay: boolean,
) {
  const contacted = await client.join(addresses, replay)
  printer.message(`Successfully joined cluster by contacting ${contacted} nodes.`)
  return { contacted }
}
