/** Sets the order in which the kernel kills processes when memory runs out (docs/decisions/0063). */
import { spawnSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { hasCode } from '../errors.ts'
import { findSystemProgram } from './user-accounts.ts'
import { tryProcAccess } from './process-identity.ts'

/**
 * The `oom_score_adj` value for each kind of process; see proc(5). When memory runs out, the kernel
 * adds this value to each process's memory usage, measured in thousandths of the total memory, and
 * kills the process with the highest sum. The agent, HAProxy and keepalived aren't listed, because they
 * keep the value that the agent started with: 0, or -900 under systemd.
 */
export const OOM_SCORES = { build: 1_000, replica: 700, hook: 700, data: 400 } as const

const workingPrefixCache = new Map<string, boolean>()

/**
 * Returns a command prefix that raises the OOM score of a command and all its children. The prefix is
 * empty if `choom` doesn't work on this host. It never lowers the score, because that requires a
 * capability.
 */
export function buildOomScorePrefix(score: number): string[] {
  const prefixFor = (value: number) => [findSystemProgram('choom'), '-n', String(value), '--']
  if (!isWorkingCommandPrefix(prefixFor(OOM_SCORES.build))) return []
  return prefixFor(Math.max(score, Number(readFileSync('/proc/self/oom_score_adj', 'latin1'))))
}

/** Sets the OOM score of running processes, skipping those that this user isn't allowed to change. */
export function setOomScore(pids: readonly number[], score: number): void {
  for (const pid of pids)
    tryProcAccess(undefined, () => writeFileSync(`/proc/${pid}/oom_score_adj`, String(score)))
}

/**
 * Returns true if a trivial command runs successfully with this command prefix. The result is cached
 * for each program.
 */
export function isWorkingCommandPrefix([program = '', ...args]: readonly string[]): boolean {
  if (workingPrefixCache.has(program)) return workingPrefixCache.get(program) === true
  const { status, signal, error } = spawnSync(program, [...args, '/bin/sh', '-c', ':'], {
    stdio: 'ignore',
  })
  // Don't cache a failure that may be temporary, such as running out of memory or processes.
  if (signal === null && (error === undefined || hasCode(error, 'ENOENT')))
    workingPrefixCache.set(program, status === 0)
  return status === 0
}
