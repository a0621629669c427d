import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { lockFile, findLockHolders } from './lock.ts'
import {
  identifyProcess,
  isAlive,
  readProcessStat,
  signalGroup,
  signalProcess,
} from './process-identity.ts'

let directory: string
let children: ChildProcess[]

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'muster-lock-'))
  children = []
})

afterEach(() => {
  for (const child of children) child.kill('SIGKILL')
  rmSync(directory, { recursive: true })
})

function started(args: readonly string[], fd: number | 'ignore' = 'ignore'): ChildProcess {
  const child = spawn(args[0] as string, args.slice(1), {
    detached: true,
    stdio: ['ignore', 'pipe', 'ignore', fd],
  })
  children.push(child)
  return child
}

test('only one process can hold a lock, and another one gets it after the release', async () => {
  const path = join(directory, 'lock')
  const lock = await lockFile(path)
  expect(await lockFile(path)).toBeUndefined()
  lock?.release()
  const again = await lockFile(path)
  expect(again).toBeDefined()
  again?.release({ remove: true })
  expect(existsSync(path)).toBe(false)
})

test('a child process that inherits a lock holds it until it exits, and is listed as its holder', async () => {
  const path = join(directory, 'lock')
  const lock = await lockFile(path)
  const child = started(['sleep', '60'], lock?.fd)
  lock?.release()
  expect(await lockFile(path)).toBeUndefined()
  expect(findLockHolders(path)).toEqual([child.pid])
  child.kill('SIGKILL')
  await once(child, 'exit')
  const free = await lockFile(path)
  expect(free).toBeDefined()
  free?.release()
})

test('a process keeps its identity after `exec`, as HAProxy’s master does when it reloads', async () => {
  const child = started(['sh', '-c', 'echo one; exec sh -c "echo two; exec sleep 60"'])
  const identity = identifyProcess(child.pid as number)
  expect(identity).toBeDefined()
  expect(identity && isAlive(identity)).toBe(true)
  const before = readProcessStat(child.pid as number)?.startTime
  let printed = ''
  for await (const text of child.stdout as NodeJS.ReadableStream) {
    printed += text.toString()
    if (printed.includes('two')) break
  }
  expect(readProcessStat(child.pid as number)?.startTime).toBe(before)
})

test('a process with a different start time or boot ID is not signaled', async () => {
  const child = started(['sleep', '60'])
  const identity = identifyProcess(child.pid as number)
  if (identity === undefined) throw new Error('the child is not there')
  for (const other of [
    { ...identity, startTime: '1' },
    { ...identity, bootId: 'another' },
  ]) {
    expect(isAlive(other)).toBe(false)
    expect(signalProcess(other, 'SIGKILL')).toBe(false)
    expect(signalGroup(other, 'SIGKILL')).toBe(false)
  }
  expect(signalProcess(identity, 'SIGTERM')).toBe(true)
  expect(await once(child, 'exit')).toEqual([null, 'SIGTERM'])
  expect(identifyProcess(identity.pid)).toBeUndefined()
})

test('a zombie counts as dead, although kill(pid, 0) succeeds', async () => {
  // The child waits to exit until its parent shell has become `sleep`, because the shell could
  // otherwise reap it.
  const child = 'until grep -q sleep /proc/$$/comm; do :; done'
  const parent = started(['sh', '-c', `sh -c "${child}" & echo $!; exec sleep 60`])
  const [line] = (await once(parent.stdout as NodeJS.ReadableStream, 'data')) as [Buffer]
  const pid = Number(line.toString())
  while (readProcessStat(pid)?.state !== 'Z') await new Promise(resolve => setImmediate(resolve))
  expect(process.kill(pid, 0)).toBe(true)
  expect(identifyProcess(pid)).toBeUndefined()
})

test('the members of a process group can be signaled after their leader has died', async () => {
  const leader = started(['sh', '-c', 'sleep 60 & echo $!; read never <&3; sleep 60'])
  const identity = identifyProcess(leader.pid as number)
  const [line] = (await once(leader.stdout as NodeJS.ReadableStream, 'data')) as [Buffer]
  const member = identifyProcess(Number(line.toString()))
  if (identity === undefined || member === undefined) throw new Error('they are not there')
  leader.kill('SIGKILL')
  await once(leader, 'exit')
  expect(isAlive(member)).toBe(true)
  expect(signalGroup(identity, 'SIGKILL')).toBe(true)
  while (isAlive(member)) await new Promise(resolve => setImmediate(resolve))
  // Waits until init has reaped the process.
  while (signalGroup(identity, 'SIGKILL')) await new Promise(resolve => setImmediate(resolve))
})

test('a process with another file at the same path holds no lock', { tags: 'root' }, async () => {
  const path = join(directory, 'web.lock')
  using _lock = await lockFile(path)
  const script = 'mount -t tmpfs tmpfs "$0" && exec 3>"$1" && echo && exec sleep 60'
  const other = spawn('unshare', ['--mount', 'sh', '-c', script, directory, path])
  children.push(other)
  await once(other.stdout, 'data')
  expect(findLockHolders(path)).toEqual([])
})
