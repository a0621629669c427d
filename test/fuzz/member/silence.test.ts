import { spawn } from 'node:child_process'
import { expect, test } from 'vitest'
import { eventually } from '../../harness/wait.ts'
import { SILENCE_MS_MAX, timeSilence } from './silence.ts'

test.concurrent.for([
  ['spins', 'while :; do :; done'],
  ['is blocked', 'read line'],
  ['is stopped', 'kill -STOP $$'],
] as const)('a process that %s is detected as silent for too long', async ([, script]) => {
  const child = spawn('sh', ['-c', script])
  using _ = { [Symbol.dispose]: () => void child.kill('SIGKILL') }
  const silence = await eventually(
    timeSilence(child.pid as number),
    ({ ownMs }) => ownMs > SILENCE_MS_MAX,
  )
  expect(silence.ownMs).toBeGreaterThan(SILENCE_MS_MAX)
})
