import type { RpcClient } from '../../gossip/serf/index.ts'
import { type RpcOptions, runOverRpc } from '../client/rpc.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'
import type { Printer } from '../output/printer.ts'
import { UsageError } from '../output/usage-error.ts'
import { withAgent } from '../serf/connect.ts'
import { parseOptions, printErrorAndHelp, type SerfCommand } from '../serf/console.ts'
import { TOO_MANY_ARGUMENTS } from '../serf/texts.ts'

export const command: CommandSpec = {
  options: [
    option('--coalesce <BOOL>', 'within 3 s, drop earlier events with the same name (default: true)'),
  ],
  examples: ['muster event --coalesce=false deploy v42'],
  connection: 'rpc',
  async run(options: EventOptions, [name = '', payload = '']) {
    const text = options.coalesce ?? 'true'
    if (text !== 'true' && text !== 'false')
      throw new UsageError(`--coalesce: "${text}" is neither true nor false`)
    await runOverRpc(options, (client, printer) =>
      sendEvent(client, printer, name, payload, text === 'true'),
    )
  },
}

interface EventOptions extends RpcOptions {
  readonly coalesce?: string
}

export const serfCommand: SerfCommand = async (args, console) => {
  const parsed = parseOptions(console, 'event', { coalesce: 'boolean' }, args)
  if (parsed === undefined) return 1
  const [name, payload = '', ...more] = parsed.rest
  if (name === undefined) return printErrorAndHelp(console, 'event', 'An event name must be specified.')
  if (more.length > 0) return printErrorAndHelp(console, 'event', TOO_MANY_ARGUMENTS)
  const coalesce = parsed.flags.coalesce ?? true
  return withAgent(console, parsed.flags, 'Error sending event', async (client, printer) => {
    await sendEvent(client, printer, name, payload, coalesce)
    return 0
  })
}

async function sendEvent(
  client: RpcClient,
  printer: Printer,
  name: string,
  payload: string,
  coalesce: boolean,
) {
  await client.event(name, Buffer.from(payload), coalesce)
  printer.message(`Event '${name}' dispatched! Coalescing enabled: ${coalesce}`)
  return { event: name, payload, coalesce }
}
