import { expect, test } from 'vitest'
import { systemClock } from '../clock.ts'
import { type HookCall, runHook } from './hook.ts'

const run = (call: HookCall) => runHook(call, systemClock)

test('a hook receives its standard input, and its environment variables contain only printable characters', async () => {
  const command = 'echo first; echo "$(cat) $NAME"; exit 3'
  const problem = await run({ command, input: 'to', env: { NAME: '$(id)\0\nweb' } })
  expect(problem).toBe('exit status 3: "to $(id) web"')
  expect(await run({ command: 'true' })).toBeUndefined()
})

test('a hanging hook is killed when it times out or is aborted', async () => {
  expect(await run({ command: 'sleep 1000', timeoutMs: 1_000 })).toBe('killed after 1 s')
  expect(await run({ command: 'sleep 1000', signal: AbortSignal.timeout(10) })).toBe('cancelled')
})
