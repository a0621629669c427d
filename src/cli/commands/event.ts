import { report } from '../output/output.ts'
import { type RpcOptions, withRpc } from '../client/rpc.ts'
import { UsageError } from '../output/usage-error.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [
    option('--coalesce <BOOL>', 'within 3 s, drop earlier events with the same name (default: true)'),
  ],
  examples: ['muster event --coalesce=false deploy v42'],
  connection: 'rpc',
  run: (options, [name = '', payload]) => runEvent(options, name, payload),
}

interface EventOptions extends RpcOptions {
  readonly coalesce?: string
}

async function runEvent(options: EventOptions, name: string, payload = ''): Promise<void> {
  const text = options.coalesce ?? 'true'
  if (text !== 'true' && text !== 'false')
    throw new UsageError(`--coalesce: "${text}" is neither true nor false`)
  const coalesce = text === 'true'
  await withRpc(options, client => client.event(name, Buffer.from(payload), coalesce))
  const sentence = `Event '${name}' dispatched! Coalescing enabled: ${coalesce}`
  report(options, sentence, { event: name, payload, coalesce })
}
