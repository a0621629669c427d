import { readdirSync, readFileSync, readlinkSync } from 'node:fs'
import { hasCode } from '../errors.ts'

/**
 * Identifies a process uniquely. The kernel reuses pids, but within one boot, a pid is never reused
 * with the same start time. `exec` preserves the start time, so HAProxy's master process keeps its
 * identity when it re-executes itself during a reload.
 */
export interface ProcessIdentity {
  readonly pid: number
  /**
   * Clock ticks from boot to the process's start: field 22 of `/proc/<pid>/stat`, see proc(5).
   */
  readonly startTime: string
  /** Identifies the boot: `/proc/sys/kernel/random/boot_id`. */
  readonly bootId: string
}

/** The fields of `/proc/<pid>/stat` that Muster uses. */
export interface ProcessStat {
  readonly pid: number
  /** One letter. `Z` (zombie) and `X` mean dead, although `kill(pid, 0)` succeeds. */
  readonly state: string
  readonly parent: number
  readonly group: number
  readonly session: number
  readonly startTime: string
}

/**
 * Returns the identity of the process with this pid, or undefined if the process has exited or is a
 * zombie.
 */
export function identifyProcess(pid: number): ProcessIdentity | undefined {
  const stat = readProcessStat(pid)
  return stat === undefined || isDead(stat)
    ? undefined
    : { pid, startTime: stat.startTime, bootId: bootId() }
}

/** True if the identified process still runs. False if another process has reused its pid. */
export function isAlive(identity: ProcessIdentity): boolean {
  const current = identifyProcess(identity.pid)
  return current?.startTime === identity.startTime && current.bootId === identity.bootId
}

/**
 * Sends a signal to the identified process, but never to another process that has reused its pid.
 * @returns false if the process has exited
 */
export function signalProcess(identity: ProcessIdentity, signal: NodeJS.Signals): boolean {
  return isAlive(identity) && sendSignal(identity.pid, signal)
}

/**
 * Sends a signal to a process group, even if its leader has exited. This is safe because the kernel
 * doesn't reuse the leader's pid while the group has members.
 * @returns false if the group has no processes, not even zombies
 */
export function signalGroup(leader: ProcessIdentity, signal: NodeJS.Signals): boolean {
  if (leader.bootId !== bootId() || !sendSignal(-leader.pid, 0)) return false
  const current = readProcessStat(leader.pid)
  // If another process has reused the leader's pid, the original group no longer exists.
  if (current !== undefined && current.startTime !== leader.startTime) return false
  return sendSignal(-leader.pid, signal)
}

/**
 * Returns the live processes of a process group. This only works if the group's leader is also a
 * session leader.
 */
export function listProcessGroup(group: number): ProcessStat[] {
  if (!sendSignal(-group, 0)) return [] // avoid reading all of /proc if the group is empty
  return listProcessIds()
    .map(readProcessStat)
    .filter(stat => stat !== undefined)
    .filter(stat => stat.group === group && stat.session === group && !isDead(stat))
}

/** Returns a process and its descendants. Unlike `listProcessGroup`, it does not read all of /proc. */
export function listProcessTree(pid: number): number[] {
  const family = new Set([pid])
  for (const parent of family)
    for (const thread of tryProcAccess([], () => readdirSync(`/proc/${parent}/task`))) {
      const children = tryProcAccess('', () =>
        readFileSync(`/proc/${parent}/task/${thread}/children`, 'utf8'),
      )
      for (const child of children.match(/\d+/g) ?? []) family.add(Number(child))
    }
  return [...family]
}

export function listProcessIds(): number[] {
  return readdirSync('/proc')
    .filter(name => /^\d+$/.test(name))
    .map(Number)
}

/**
 * Returns the open files and sockets of a process, as far as the current user is allowed to see them.
 */
export function listOpenFiles(pid: number): string[] {
  const directory = `/proc/${pid}/fd`
  const names = tryProcAccess([], () => readdirSync(directory))
  return names.map(name => tryProcAccess('', () => readlinkSync(`${directory}/${name}`)))
}

/**
 * Calls `read`, which accesses a process's files in /proc. Returns `fallback` if the process has exited
 * or belongs to another user.
 */
export function tryProcAccess<T>(fallback: T, read: () => T): T {
  try {
    return read()
  } catch (failure) {
    if (['ENOENT', 'ESRCH', 'EACCES', 'EPERM'].some(code => hasCode(failure, code))) return fallback
    throw failure
  }
}

/**
 * Reads `/proc/<pid>/stat`, which also works for a zombie. Returns undefined if no process has this
 * pid.
 */
export function readProcessStat(pid: number): ProcessStat | undefined {
  const text = tryProcAccess('', () => readFileSync(`/proc/${pid}/stat`, 'utf8'))
  // The command in field 2 can contain spaces and `)`, so `fields` starts after it, with field
  // 3.
  const fields = text.slice(text.lastIndexOf(')') + 2).split(' ')
  const [state, parent, group, session] = fields
  const startTime = fields[22 - 3]
  if (state === undefined || startTime === undefined) return undefined
  return {
    pid,
    state,
    parent: Number(parent),
    group: Number(group),
    session: Number(session),
    startTime,
  }
}

let knownBootId: string | undefined

/** Returns the kernel's boot ID, a string that changes each time this host boots. */
export function bootId(): string {
  return (knownBootId ??= readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim())
}

function isDead(stat: ProcessStat): boolean {
  return stat.state === 'Z' || stat.state === 'X' || stat.state === 'x'
}

/**
 * Sends a signal. Signal 0 only tests whether the current user is allowed to signal the process.
 * @returns false if the process has exited, or if the test with signal 0 fails
 */
function sendSignal(pid: number, signal: NodeJS.Signals | 0): boolean {
  try {
    return process.kill(pid, signal)
  } catch (failure) {
    if (hasCode(failure, 'ESRCH')) return false
    if (hasCode(failure, 'EPERM') && signal === 0) return false
    throw failure
  }
}
