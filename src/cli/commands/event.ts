import { type RpcOptions, withRpc } from '../client/rpc.ts'
import type { CommandSpec } from '../options/command-spec.ts'
import { printMessageOrJson } from '../output/output.ts'

export const command: CommandSpec = {
  options: [],
  notes: 'A handler gets the payload on its standard input. The command does not wait for handlers.',
  examples: ['muster event clear-cache products'],
  connection: 'rpc',
  async run(options: RpcOptions, [name = '', payload = '']) {
    const coalesce = false // otherwise a later event of the same name can replace this one
    await withRpc(options, client => client.sendUserEvent(name, Buffer.from(payload), coalesce))
    printMessageOrJson(options, `The agent sent the event ${name}`, { event: name })
  },
}
