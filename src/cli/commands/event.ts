import { report } from '../output/output.ts'
import { type RpcOptions, withRpc } from '../client/rpc.ts'
import { UsageError } from '../output/usage-error.ts'

interface EventOptions extends RpcOptions {
  readonly coalesce?: string
}

export async function runEvent(options: EventOptions, name: string, payload = ''): Promise<void> {
  const text = options.coalesce ?? 'true'
  if (text !== 'true' && text !== 'false')
    throw new UsageError(`--coalesce: "${text}" is neither true nor false`)
  const coalesce = text === 'true'
  await withRpc(options, client => client.event(name, Buffer.from(payload), coalesce))
  const sentence = `Event '${name}' dispatched! Coalescing enabled: ${coalesce}`
  report(options, sentence, { event: name, payload, coalesce })
}
