import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { expect, test } from 'vitest'

const SIM = ['--import', 'tsx', join(import.meta.dirname, 'main.ts')]

interface Ended {
  readonly code: number | null
  readonly out: string
  readonly told: string
}

/**
 * Runs the simulator as a child process.
 * @param interruptAt once standard error contains this string, SIGINT is sent, and is sent again on all
 *   later output, because npm also repeats the signal
 */
function sim(args: readonly string[], interruptAt?: string): Promise<Ended> {
  const child = spawn(process.execPath, [...SIM, ...args])
  let out = ''
  let told = ''
  child.stdout.on('data', (chunk: Buffer) => void (out += chunk.toString()))
  child.stderr.on('data', (chunk: Buffer) => {
    told += chunk.toString()
    if (interruptAt !== undefined && told.includes(interruptAt)) child.kill('SIGINT')
  })
  return new Promise((resolve, reject) => {
    child.on('error', reject)
    // A late signal can arrive after Node.js has removed its handlers. A shell reports 130 in that case
    // too.
    child.on('close', (code, signal) => resolve({ code: signal === 'SIGINT' ? 130 : code, out, told }))
  })
}

test('Ctrl-C stops the simulator with a summary of the finished runs and exit status 130', async () => {
  const long = ['--members=1000', '--seeds=1', '--jobs=1']
  const ended = await sim(long, ' at a time')
  expect(ended).toMatchObject({ code: 130, out: '0 of 0 clusters of 1000 always agreed again\n' })
  expect(ended.told).toContain('interrupted: 0 of 1 clusters were through')
})

test('the random tests report their seeds', { tags: 'slow' }, async () => {
  const { code, out } = await sim(['--members=3', '--seeds=2', '--from=7', '--jobs=1', '-o', 'json'])
  expect(code).toBe(0)
  expect(JSON.parse(out)).toEqual({ members: 3, core: 'serf', runs: [{ seed: 7 }, { seed: 8 }] })
})
