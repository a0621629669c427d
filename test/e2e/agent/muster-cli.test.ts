/**
 * Runs the commands as a user would type them, each in a separate process, against a real Serf agent.
 */
import { execFile, spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { MUSTER, programPath } from '../../harness/programs.ts'
import { TestProcess } from '../../harness/test-process.ts'

const IP = '127.0.72.1'
const RPC = `${IP}:7373`
const env = { SERF_RPC_ADDR: RPC }
let agent: TestProcess

interface Outcome {
  readonly stdout: string
  readonly stderr: string
  readonly exit: number
}

function muster(...args: string[]): Promise<Outcome> {
  return new Promise(done =>
    execFile(
      process.execPath,
      [MUSTER, ...args],
      { env: { ...process.env, ...env } },
      (failure, stdout, stderr) => {
        done({ stdout, stderr, exit: failure === null ? 0 : Number(failure.code) })
      },
    ),
  )
}

beforeAll(async () => {
  const own = ['-node=n1', `-bind=${IP}:7946`, `-rpc-addr=${RPC}`, '-tag=role=web']
  agent = new TestProcess([programPath('serf'), 'agent', ...own])
  await agent.untilOutput('Log data will now stream in')
})

afterAll(async () => {
  await agent.killAndWait('SIGKILL')
})

test('muster prints data to standard output and messages to standard error, and -o json prints a document', async () => {
  expect(await muster('members')).toEqual({
    stdout: `n1  ${IP}:7946  alive  role=web\n`,
    stderr: '',
    exit: 0,
  })
  expect(await muster('join', `${IP}:7946`)).toEqual({
    stdout: '',
    stderr: 'The agent joined the cluster through 1 member\n',
    exit: 0,
  })
  const documents = [
    ['join', `${IP}:7946`],
    ['force-leave', 'nobody'],
    ['force-leave', 'n1'],
  ]
  const printed: unknown[] = []
  for (const words of documents) printed.push(JSON.parse((await muster(...words, '-o', 'json')).stdout))
  expect(printed).toMatchObject([
    { contacted: 1 },
    { node: 'nobody', was: 'unknown', pruned: false },
    { node: 'n1', was: 'alive' },
  ])
})

test('muster exits with 1 on failure, 2 on a usage error and 3 without an agent, and says what to do', async () => {
  const [keys, usage, format, nobody] = await Promise.all([
    muster('keys', '-list'),
    muster('members', '-nam', 'x'),
    muster('members', '-o', 'xml'),
    muster('members', `-rpc-addr=${IP}:7374`),
  ])
  expect([keys, usage, format, nobody].map(({ exit, stdout }) => [exit, stdout])).toEqual([
    [1, ''],
    [2, ''],
    [2, ''],
    [3, ''],
  ])
  expect(keys.stderr).toContain('n1  Keyring is empty (encryption not enabled)')
  expect(usage.stderr).toContain('Did you mean --name?')
  expect(nobody.stderr).toContain('check that the agent is running')
  expect((await muster('force-leave', 'n1.')).exit).toBe(1)
})

test("without an agent, commands point to the unit's log and the configuration error, or suggest muster init or muster up", () => {
  const directory = mkdtempSync(join(tmpdir(), 'systemctl-'))
  const state = (text: string) =>
    writeFileSync(join(directory, 'systemctl'), `#!/bin/sh\nprintf '${text}'\n`, { mode: 0o755 })
  writeFileSync(join(directory, 'muster.yaml'), 'node: { nme: web-1 }\n')
  const env = {
    PATH: `${directory}:${process.env['PATH']}`,
    MUSTER_CONFIG_FILE: join(directory, 'muster.yaml'),
    MUSTER_API_SOCKET: join(directory, 'none.sock'),
  }
  const status = (more = {}) =>
    spawnSync(process.execPath, [MUSTER, 'status'], { env: { ...env, ...more }, encoding: 'utf8' })
  state('LoadState=loaded\\nActiveState=failed\\n')
  const broken = status()
  state('LoadState=loaded\\nActiveState=inactive\\n')
  const isNew = status({ MUSTER_CONFIG_FILE: '' })
  state('LoadState=not-found\\nActiveState=inactive\\n')
  const absent = status()
  rmSync(directory, { recursive: true })
  expect([broken.status, absent.status]).toEqual([3, 3])
  expect(broken.stderr).toMatch(
    /no agent is responding[^]*"systemctl status muster" and "journalctl -u muster"\n/,
  )
  expect(broken.stderr).toContain('muster.yaml:1:9: unknown key "nme" in node; did you mean "name"?')
  expect(isNew.stderr).toMatch(/no muster\.yaml yet\. To set it up, .*muster init here\n$/)
  expect(absent.stderr).toMatch(/no agent is responding[^]*To start an agent: muster up\n$/)
})

test('muster members -watch runs until Ctrl-C and exits with 0', async () => {
  const watch = new TestProcess([process.execPath, MUSTER, 'members', '-watch'], env)
  const heard = (text: string) => watch.untilOutput(text)
  await heard('n1')
  await muster('tags', '--set', 'release=7')
  await heard('updated')
  expect(watch.output).toMatch(
    /^n1 {2}127\.0\.72\.1:7946 {2}alive {2}role=web\n\S+Z {2}n1 {2}updated .*release=7/,
  )
  expect(await watch.killAndWait('SIGINT')).toBe(0)
})

test("muster reports output that it can't write, but exits silently if the reader has closed the pipe", () => {
  const shell = (line: string) =>
    spawnSync('bash', ['--norc', '-c', line, 'bash', process.execPath, MUSTER], { encoding: 'utf8' })
  const full = shell('"$1" "$2" version > /dev/full')
  expect([full.status, full.stderr]).toEqual([
    1,
    expect.stringContaining('the output could not be written'),
  ])
  for (const words of ['version', 'members --help', 'completion bash']) {
    const gone = shell(`exec 3> >(exec true); wait $!; "$1" "$2" ${words} >&3`)
    expect([gone.status, gone.stderr]).toEqual([141, ''])
  }
})
