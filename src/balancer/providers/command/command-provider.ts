import { type Scope, sleep } from '../../../base/tools/index.ts'
import type { From } from '../../pool/schema.ts'
import { readTargets } from '../file/targets.ts'
import type { PoolContext, Provider } from '../provider.ts'
import type { Entries } from '../registry.ts'
import { followRegistry } from '../registry-provider.ts'
import { readOutput } from './drivers/read-output.ts'

/** Lists the targets that a command prints, in the format of the provider `file`. */
export function startCommandProvider(
  { run, interval, timeout }: NonNullable<From['command']>,
  context: PoolContext,
  scope: Scope,
): Promise<Provider> {
  const { clock, pool, port, usesTls } = context
  const call = { command: run, env: { POOL: pool }, timeoutMs: timeout }
  let dueMs = 0
  async function* watch(signal: AbortSignal): AsyncGenerator<Entries> {
    for (;;) {
      // The pause also follows a failure, because the API of a cloud counts the calls.
      await sleep(clock, dueMs - clock.nowMs(), signal)
      const output = await readOutput(call, clock, signal).finally(() => {
        dueMs = clock.nowMs() + interval
      })
      const found = readTargets(output, port, usesTls)
      if (typeof found === 'string') throw new Error(found)
      const { targets, refused, ignored } = found
      yield { entries: targets.map(target => ({ ...target, state: 'ready' })), refused, ignored }
    }
  }
  // The command line is not shown, because it may have a token.
  return followRegistry(
    { provider: 'command', list: 'the output of from.command', watch },
    context,
    scope,
  )
}
