import { expect, test } from 'vitest'
import { systemClock } from '../clock.ts'
import { type HookCall, runHook } from './hook.ts'

const run = (call: HookCall) => runHook(call, systemClock)

test('a hook gets its input, and its variables only as printable text', async () => {
  const command = 'echo first; echo "$(cat) $NAME"; exit 3'
  const problem = await run({ command, input: 'to', env: { NAME: '$(id)\0\nweb' } })
  expect(problem).toBe('exit status 3: "to $(id) web"')
  expect(await run({ command: 'true' })).toBeUndefined()
})

test('a hook that hangs is killed after its time, or at an abort', async () => {
  expect(await run({ command: 'sleep 1000', timeoutMs: 1_000 })).toBe('killed after 1 s')
  expect(await run({ command: 'sleep 1000', signal: AbortSignal.timeout(10) })).toBe('cancelled')
})
