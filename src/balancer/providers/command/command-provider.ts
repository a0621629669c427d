import { type Scope, sleep } from '../../../base/tools/index.ts'
import type { ProviderSelection } from '../../pool/schema.ts'
import { parseTargets } from '../file/targets.ts'
import type { PoolContext, Provider } from '../provider.ts'
import type { Entries } from '../registry.ts'
import { followRegistry } from '../registry-provider.ts'
import { readCommandOutput } from './drivers/read-output.ts'

/**
 * Starts a provider that periodically runs a command, and reads the servers from its output. The format
 * is the same as for the `file` provider.
 */
export function startCommandProvider(
  { run, interval, timeout }: NonNullable<ProviderSelection['command']>,
  context: PoolContext,
  scope: Scope,
): Promise<Provider> {
  const { clock, pool, port, usesTls } = context
  const call = { command: run, env: { POOL: pool }, timeoutMs: timeout }
  let dueMs = 0
  async function* watch(signal: AbortSignal): AsyncGenerator<Entries> {
    for (;;) {
      // Wait for the interval after a failure too, because cloud APIs limit the number of calls.
      await sleep(clock, dueMs - clock.nowMs(), signal)
      const output = await readCommandOutput(call, clock, signal).finally(() => {
        dueMs = clock.nowMs() + interval
      })
      const parsed = parseTargets(output, port, usesTls)
      if (typeof parsed === 'string') throw new Error(parsed)
      const { targets, refused, ignored } = parsed
      yield { entries: targets.map(target => ({ ...target, state: 'ready' })), refused, ignored }
    }
  }
  // The list's name doesn't include the command line, because that may contain a token.
  return followRegistry(
    { provider: 'command', list: 'the output of from.command', watch },
    context,
    scope,
  )
}
