/**
 * Freezes an application's processes and containers for a moment, with the kernel's cgroup freezer.
 * `docker pause` isn't used, because Docker then reports the container as unhealthy until its next health
 * check.
 */
import { once } from 'node:events'
import { existsSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'
import { PassThrough } from 'node:stream'
import type { InspectedContainer } from '../../../base/docker/index.ts'
import { BASH, poll, run } from '../../../base/tools/index.ts'
import { FREEZE_MS_MAX } from '../../volumes/index.ts'
import { readProcessCgroups } from './container/cgroup.ts'
import { CGROUPS, findCgroupRoot, ignoreDeletedCgroup } from './process/slices.ts'

export interface FreezeTargets {
  /** The application's directory in Muster's state. */
  readonly applicationFolder: string
  /** As returned by `findSystemdScopes`. */
  readonly scopes: readonly string[]
  readonly containers: readonly InspectedContainer[]
}

/** The file that freezes a cgroup, and the values that it takes. */
interface Freezer {
  readonly path: string
  readonly frozen: string
  readonly thawed: string
}

/**
 * A script that freezes the cgroups, and thaws them once its standard input is closed or its time is up. The
 * services therefore also resume if this process is killed. A cgroup may be gone, because its process has exited.
 * The agent's unit makes the cgroups read-only, so the script remounts them in a mount namespace of its own.
 */
const FREEZE = `trap '' PIPE HUP INT TERM; freezers=("$@")
  for root in ${CGROUPS}{,/unified,/freezer}; do mount -n -o remount,bind,rw $root 2>/dev/null; done
  write() { for ((i = 0; i < \${#freezers[@]}; i += 3)); do echo "\${freezers[i + $1]}" >"\${freezers[i]}" || [ ! -e "\${freezers[i]}" ] || failed=1; done; }
  write 1; status=1; [ -n "$failed" ] || { echo frozen; read -rt "$0"; status=$(($? > 128)); }
  write 2; exit $status`
/** How long the load balancers may still report a server as hung after it has resumed. */
const RECOVERY_MS = 30_000

/**
 * Freezes the targets while `work` runs, for at most `limitMs`.
 * @throws if `work` takes longer, because a copy that it made may then be inconsistent
 */
export async function withFrozen(
  { applicationFolder, scopes, containers }: FreezeTargets,
  work: (signal: AbortSignal) => Promise<unknown>,
  limitMs = FREEZE_MS_MAX,
): Promise<void> {
  const freezers = [
    ...scopes.map(scope => toUnifiedFreezer(`${findCgroupRoot()}/${scope}`)),
    ...containers.flatMap(container => findContainerFreezer(container) ?? []),
  ]
  writeFileSync(`${applicationFolder}/frozen`, '')
  const input = new PassThrough()
  const output = new PassThrough()
  const expired = new AbortController()
  const args = freezers.flatMap(({ path, frozen, thawed }) => [path, frozen, thawed])
  const thawed = run(['unshare', '--mount', ...BASH, '-c', FREEZE, String(limitMs / 1_000), ...args], {
    input,
    output,
    failure: `its services could not be paused, or the copy took more than ${limitMs / 1_000} seconds`,
  })
  thawed.catch(failure => expired.abort(failure))
  try {
    await Promise.race([once(output, 'data'), thawed])
    await poll(async () => freezers.every(isFrozen), { pauseMs: 2, signal: expired.signal })
    await work(expired.signal)
  } finally {
    input.end()
    await thawed
  }
}

/** Returns true if a freeze may explain why one of the application's services seems to hang or fail. */
export function wasRecentlyFrozen(applicationFolder: string, wallMs: number): boolean {
  const { mtimeMs = 0 } = statSync(`${applicationFolder}/frozen`, { throwIfNoEntry: false }) ?? {}
  return Math.abs(wallMs - mtimeMs) < FREEZE_MS_MAX + RECOVERY_MS
}

/** Returns undefined if the container has exited, or if the operator has paused it. */
function findContainerFreezer({ Id, Name, State }: InspectedContainer): Freezer | undefined {
  const cgroups = readProcessCgroups(State.Pid)
  if (cgroups === '' || State.Paused) return undefined
  // Only accept a cgroup that is named after the container, and never a parent, such as Docker's own.
  const pathIn = (hierarchy: string) =>
    new RegExp(`^${hierarchy}:(/.*?${Id}[^/\n]*)`, 'm').exec(cgroups)?.[1]
  const legacy = pathIn(String.raw`\d+:freezer`)
  if (legacy)
    return { path: `${CGROUPS}/freezer${legacy}/freezer.state`, frozen: 'FROZEN', thawed: 'THAWED' }
  const unified = pathIn('0:')
  if (unified) return toUnifiedFreezer(findCgroupRoot() + unified)
  throw new Error(`the container ${Name.slice(1)} cannot be paused, because it has no cgroup`)
}

function toUnifiedFreezer(cgroup: string): Freezer {
  return { path: `${cgroup}/cgroup.freeze`, frozen: '1', thawed: '0' }
}

/** Freezing takes a moment, because a process first finishes the system call that it is in. */
function isFrozen({ path }: Freezer): boolean {
  const events = `${dirname(path)}/cgroup.events`
  const state = ignoreDeletedCgroup('FROZEN', () =>
    readFileSync(existsSync(events) ? events : path, 'utf8'),
  )
  return /^(FROZEN|frozen 1|populated 0)$/m.test(state)
}
