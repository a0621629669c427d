import { spawn } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { runScenarioCommand } from './scenario-run.ts'

const SIM = ['--import', 'tsx', join(import.meta.dirname, 'main.ts')]

interface Ended {
  readonly code: number | null
  readonly out: string
  readonly told: string
}

/**
 * @param interruptAt when standard error has this text, SIGINT is sent, and again with each
 * later output, as by npm
 */
function sim(args: readonly string[], interruptAt?: string): Promise<Ended> {
  const child = spawn(process.execPath, [...SIM, ...args])
  let [out, told] = ['', '']
  child.stdout.on('data', (chunk: Buffer) => void (out += chunk.toString()))
  child.stderr.on('data', (chunk: Buffer) => {
    told += chunk.toString()
    if (interruptAt !== undefined && told.includes(interruptAt)) child.kill('SIGINT')
  })
  return new Promise((resolve, reject) => {
    child.on('error', reject)
    // A late signal can arrive when Node has removed its handlers. A shell reports 130 then, too.
    child.on('close', (code, signal) => resolve({ code: signal === 'SIGINT' ? 130 : code, out, told }))
  })
}

test('a scenario file is run and shown as text and JSON, and what is wrong with one is said with its place', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'muster-sim-'))
  try {
    const [good, bad] = [join(folder, 'good.yaml'), join(folder, 'bad.yaml')]
    writeFileSync(good, 'members: 6\nduration: 10s\n')
    writeFileSync(bad, 'members: 6\nduratoin: 10s\n')
    const [text, json] = await Promise.all([
      sim(['scenario', good]),
      sim(['scenario', good, '-o', 'json']),
    ])
    const wrong = await sim(['scenario', bad])
    expect(text).toMatchObject({
      code: 0,
      out: expect.stringMatching(/^6 members.*seed 1[\s\S]*all agreed for the first time/),
    })
    expect(JSON.parse(json.out)).toMatchObject({
      seeds: [1],
      scenario: { members: 6 },
      summary: { runs: 1 },
    })
    expect(wrong).toMatchObject({ code: 2, out: '' })
    expect(wrong.told).toContain(`${bad}:2:1: unknown key "duratoin"; did you mean "duration"?`)
  } finally {
    rmSync(folder, { recursive: true })
  }
})

test('a scenario file without an end is refused', async () => {
  await expect(runScenarioCommand({ file: '/dev/zero', flags: {}, jobs: 1 })).rejects.toThrow(
    'it is longer than',
  )
})

test('Ctrl-C ends it with a summary of what was through, and 130', async () => {
  const long = ['scenario', '--members=150', '--loss=0.1', '--duration=24h', '--jobs=1']
  const ended = await sim(long, ' at a time')
  expect(ended).toMatchObject({ code: 130, out: '' })
  expect(ended.told).toContain('interrupted: 0 of 1 rings were through')
})

test('the random tests name their seeds, and a study writes its picture', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'muster-sim-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  const picture = join(folder, 'scale.svg')
  const [random, scale] = await Promise.all([
    sim(['--members=3', '--seeds=2', '--from=7', '--jobs=1', '-o', 'json']),
    sim(['scale', '--members=4', '--jobs=1', '--plot', picture]),
  ])
  expect([random.code, scale.code]).toEqual([0, 0])
  expect(JSON.parse(random.out)).toEqual({ members: 3, core: 'serf', runs: [{ seed: 7 }, { seed: 8 }] })
  expect(scale.out).toMatch(/^4 +crash /m)
  expect(readFileSync(picture, 'utf8')).toContain('Until everybody knows of a crash')
})
