import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { promisify } from 'node:util'

const TIMEOUT_MS = 1_000

/**
 * Returns true if systemd is restarting this process, for example after `systemctl restart`. Returns
 * false if the host has no systemd, or if systemd doesn't respond.
 */
export async function isUnitRestarting(): Promise<boolean> {
  const unit = findOwnUnit()
  if (unit === undefined) return false
  return hasRestartJob(await systemctl('list-jobs', '--no-legend', '--plain'), unit)
}

/**
 * Stops this process's systemd unit, if it has one. There is no time limit, because a unit with
 * `Restart=always` would restart a process that gave up and exited.
 * @throws if systemd refuses the request, for example because this process isn't root
 */
export async function stopOwnUnit(): Promise<void> {
  const unit = findOwnUnit()
  if (unit !== undefined) await promisify(execFile)('systemctl', ['stop', '--no-block', unit])
}

/** Returns the state of a unit, such as `failed`. Undefined if there is no such unit. */
export async function readUnitState(name: string): Promise<string | undefined> {
  const unit = await systemctl('show', name, '--property=LoadState,ActiveState')
  return unit.includes('LoadState=loaded') ? /ActiveState=(\S+)/.exec(unit)?.[1] : undefined
}

/**
 * Enables and starts the package's `muster` unit, so that the agent runs now and after each boot.
 * Doesn't wait for the agent to come up.
 * @returns false if this host has no systemd, or the unit isn't installed
 */
export async function enableAndStartMusterUnit(): Promise<boolean> {
  if ((await readUnitState('muster')) === undefined) return false
  await promisify(execFile)('systemctl', ['enable', '--now', '--no-block', 'muster'])
  return true
}

/** Runs `systemctl`, and returns its output. Returns '' after an error, for example without systemd. */
export async function systemctl(...args: string[]): Promise<string> {
  const running = promisify(execFile)('systemctl', args, { timeout: TIMEOUT_MS })
  return await running.then(
    ({ stdout }) => stdout,
    () => '',
  )
}

function findOwnUnit(): string | undefined {
  return parseUnitFromCgroups(readFileSync('/proc/self/cgroup', 'utf8'))
}

/** Finds the systemd unit, such as `muster.service`, in the text of `/proc/self/cgroup`. */
export function parseUnitFromCgroups(cgroups: string): string | undefined {
  return /\/([^/\n]+\.service)$/m.exec(cgroups)?.[1]
}

/**
 * Returns true if systemd has a restart job for `unit`.
 * @param jobs the output of `systemctl list-jobs`, with lines such as
 *   `812 muster.service restart running`
 */
export function hasRestartJob(jobs: string, unit: string): boolean {
  const rows = jobs.split('\n').map(line => line.trim().split(/\s+/))
  return rows.some(([, name, type]) => name === unit && type === 'restart')
}
