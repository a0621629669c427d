import { formatCount } from '../../base/tools/index.ts'
import { type RpcOptions, withRpc } from '../client/rpc.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'
import { printMessageOrJson } from '../output/output.ts'

export const command: CommandSpec = {
  options: [option('--replay', 'also receive user events that were sent before this agent joined')],
  examples: ['muster join 10.0.0.2 10.0.0.3:7946'],
  connection: 'rpc',
  async run(options: JoinOptions, addresses) {
    const contacted = await withRpc(options, client => client.join(addresses, options.replay === true))
    printMessageOrJson(
      options,
      `The agent joined the cluster through ${formatCount(contacted, 'member')}`,
      {
        contacted,
      },
    )
  },
}

interface JoinOptions extends RpcOptions {
  readonly replay?: boolean
}
