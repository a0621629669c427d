import { existsSync, mkdtempSync, readFileSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { until } from '../../../../test/harness/wait.ts'
import { identifyProcess, isAlive, findLockHolders, systemClock } from '../../../base/tools/index.ts'
import { createCommandOrchestrator } from './command.ts'

let directory: string
let timeIsUp: AbortController

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'muster-command-'))
  timeIsUp = new AbortController()
})
afterEach(() => {
  timeIsUp.abort()
  rmSync(directory, { recursive: true })
})

const lock = () => join(directory, 'lock')
const textOf = (name: string) =>
  existsSync(join(directory, name)) ? readFileSync(join(directory, name), 'utf8') : ''
const call = (command: string, signal = timeIsUp.signal) =>
  createCommandOrchestrator(`cd ${directory}; ${command}`, 'web', lock(), systemClock).scaleTo(
    3,
    signal,
  )

/** Starts a scale command that hangs in a child process. */
async function hang(signal?: AbortSignal) {
  const ended = call('echo waiting for the cloud; sleep 600 & echo $! >pid; wait', signal).catch(String)
  await until(() => textOf('pid').endsWith('\n'))
  const child = identifyProcess(Number(textOf('pid')))
  return { ended, isOver: () => child !== undefined && !isAlive(child) }
}

test('the command gets the replica count and the pool as environment variables', async () => {
  await call(`echo '--scale' "$SCALE_POOL=$SCALE_REPLICAS" >out`)
  expect(textOf('out')).toBe('--scale web=3\n')
})

test('other users cannot open the lock file, so they cannot block the command', async () => {
  await call('true')
  expect(statSync(lock()).mode & 0o777).toBe(0o600)
})

test('a command that fails is reported with its last line, without secrets', async () => {
  await expect(call('echo first; echo quota is used up, token=abc; exit 3')).rejects.toThrow(
    'exit status 3: "quota is used up, token=***"',
  )
})

test('a command that hangs is killed with its children', async () => {
  const { ended, isOver } = await hang()
  timeIsUp.abort('killed after 2 min')
  expect(await ended).toMatch(/killed after 2 min/)
  await until(isOver)
})

test('a command waits for one that a previous agent started, and kills that one on reaching its own timeout', async () => {
  const earlier = await hang(AbortSignal.timeout(60_000))
  const next = call('echo ran >out').catch(String)
  await until(() => findLockHolders(lock()).length === 2)
  timeIsUp.abort('killed')
  await until(earlier.isOver)
  expect([await next, textOf('out')]).toEqual(['Error: killed', ''])
})

test('a program that the command leaves in the background does not block the next call', async () => {
  await call(`while [ -d ${directory} ]; do sleep 0.1; done >/dev/null 2>&1 &`)
  await call('echo ran >out')
  expect(textOf('out')).toBe('ran\n')
})
