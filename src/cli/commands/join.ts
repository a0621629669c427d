import { report } from '../output/output.ts'
import { type RpcOptions, withRpc } from '../client/rpc.ts'

interface JoinOptions extends RpcOptions {
  readonly replay?: boolean
}

export async function runJoin(options: JoinOptions, addresses: readonly string[]): Promise<void> {
  const contacted = await withRpc(options, client => client.join(addresses, options.replay === true))
  report(options, `Successfully joined cluster by contacting ${contacted} nodes.`, { contacted })
}
