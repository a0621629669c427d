import { report } from '../output/output.ts'
import { type RpcOptions, withRpc } from '../client/rpc.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [option('--replay', 'also receive old user events')],
  examples: ['muster join 10.0.0.2 10.0.0.3:7946'],
  connection: 'rpc',
  run: (options, args) => runJoin(options, args),
}

interface JoinOptions extends RpcOptions {
  readonly replay?: boolean
}

async function runJoin(options: JoinOptions, addresses: readonly string[]): Promise<void> {
  const contacted = await withRpc(options, client => client.join(addresses, options.replay === true))
  report(options, `Successfully joined cluster by contacting ${contacted} nodes.`, { contacted })
}
