import { type RpcOptions, withRpc } from '../client/rpc.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'
import { report } from '../output/output.ts'
import { withAgent } from '../serf/connect.ts'
import { parseOptions, printErrorAndHelp, printLine, type SerfCommand } from '../serf/console.ts'

export const command: CommandSpec = {
  options: [option('--replay', 'also receive old user events')],
  examples: ['muster join 10.0.0.2 10.0.0.3:7946'],
  connection: 'rpc',
  async run(options: JoinOptions, addresses) {
    const contacted = await withRpc(options, client => client.join(addresses, options.replay === true))
    report(options, joinedText(contacted), { contacted })
  },
}

interface JoinOptions extends RpcOptions {
  readonly replay?: boolean
}

export const serfCommand: SerfCommand = async (args, console) => {
  const parsed = parseOptions(console, 'join', { replay: 'boolean' }, args)
  if (parsed === undefined) return 1
  if (parsed.rest.length === 0)
    return printErrorAndHelp(console, 'join', 'At least one address to join must be specified.')
  return withAgent(console, parsed.flags, 'Error joining the cluster', async client => {
    printLine(console, joinedText(await client.join(parsed.rest, parsed.flags.replay === true)))
    return 0
  })
}

function joinedText(contacted: number): string {
  return `Successfully joined cluster by contacting ${contacted} nodes.`
}
