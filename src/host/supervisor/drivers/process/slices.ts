/**
 * Each application has a systemd slice, and each of its commands runs in a scope within that slice
 * (docs/decisions/0072). A process can't leave its scope. The limits are defined in
 * `packaging/systemd`. This file supports both cgroups v1 and v2.
 */
import { spawnSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { basename } from 'node:path'
import {
  hasCode,
  isRoot,
  tryProcAccess,
  sumOf,
  findSystemProgram,
} from '../../../../base/tools/index.ts'
import { hasLimits, type ServiceSpec } from '../../spec.ts'

export const CGROUPS = '/sys/fs/cgroup'
const ROOT_SLICE = 'muster.slice'
/**
 * Each application has its own systemd slice. Services that have a resource limit but are defined in
 * the agent's configuration belong to no application, so their slice uses this placeholder name. No
 * real application can have this name.
 */
const HOST_APPLICATION = '_host'
/**
 * The default task limit of a scope, as a share of the host's maximum. It amounts to about 1,100 tasks
 * per GB of memory. This is systemd's default, so containers get the same limit.
 */
const TASKS_MAX = '15%'
const SYSTEMCTL_TIMEOUT_MS = 10_000

/**
 * Returns true if this process can create systemd scopes, which requires that it runs as root, that
 * systemd is running, and that Muster's units are installed.
 */
export function canCreateSystemdScopes(): boolean {
  const isInstalled = (directory: string) => existsSync(`${directory}/systemd/system/${ROOT_SLICE}`)
  return isRoot() && existsSync('/run/systemd/system') && ['/usr/lib', '/etc'].some(isInstalled)
}

/**
 * Returns the name of an application's slice. Hyphens are replaced, because systemd uses them to nest
 * slices, so `shop-staging` would end up inside `shop`.
 */
export function toSliceName(application: string): string {
  return `muster-${application.replaceAll('-', '_')}.slice`
}

export function runsInScope(spec: ServiceSpec): boolean {
  return hasLimits(spec) && canCreateSystemdScopes()
}

/**
 * Returns a command prefix that runs a command in a new systemd scope, or an empty list if the service
 * doesn't get a scope. The process keeps its pid, its parent and its open files.
 * @param label becomes part of the scope's name, so that `findSystemdScopes` can find it
 * @param cpuWeight the scope's CPU share relative to the application's other scopes, which have a
 *   weight of 100
 */
export function buildSystemdRunPrefix(spec: ServiceSpec, label: string, cpuWeight?: number): string[] {
  if (!runsInScope(spec)) return []
  const { application = HOST_APPLICATION, name, cpus, pids_limit = TASKS_MAX } = spec
  return [
    findSystemProgram('systemd-run'),
    '--scope',
    '--quiet',
    ...detectNoExpansionOption(),
    `--slice=${toSliceName(application)}`,
    `--unit=muster-${label}-${randomBytes(4).toString('hex')}.scope`,
    `--description=${name}`, // The default would expose the command line to every user.
    `--property=TasksMax=${pids_limit}`,
    ...(cpus === undefined ? [] : [`--property=CPUQuota=${Math.ceil(cpus * 100)}%`]),
    ...(cpuWeight === undefined ? [] : [`--property=CPUWeight=${cpuWeight}`]),
    '--',
  ]
}

/**
 * Returns the paths of the matching scopes that `buildSystemdRunPrefix` created, such as
 * `muster.slice/muster-shop.slice/NAME.scope`. The scopes of containers aren't included.
 */
export function findSystemdScopes(wanted: {
  application?: string | undefined
  label?: string
}): string[] {
  if (!canCreateSystemdScopes()) return []
  const { application, label } = wanted
  const slices =
    application === undefined
      ? listChildCgroups(ROOT_SLICE)
      : [`${ROOT_SLICE}/${toSliceName(application)}`]
  return slices.flatMap(listChildCgroups).filter(scope => {
    const scopeLabel = /^muster-(.+)-\w+\.scope$/.exec(basename(scope))?.[1]
    return scopeLabel !== undefined && scopeLabel === (label ?? scopeLabel)
  })
}

/**
 * Kills all processes in these scopes, including any that are forked in the meantime.
 * @returns false if the scopes had no processes
 */
export function killScopes(scopes: readonly string[]): boolean {
  const units = scopes.filter(scope => readScopePids(scope).length > 0).map(scope => basename(scope))
  if (units.length === 0) return false
  const options = { timeout: SYSTEMCTL_TIMEOUT_MS, env: {} }
  const { status } = spawnSync(
    findSystemProgram('systemctl'),
    ['kill', '--signal=KILL', ...units],
    options,
  )
  // `systemctl` fails if a scope has just ended or systemd is restarting, so kill the processes
  // directly.
  if (status !== 0)
    for (const pid of scopes.flatMap(readScopePids))
      tryProcAccess(false, () => process.kill(pid, 'SIGKILL'))
  return true
}

/**
 * Freezes or thaws all processes in these scopes. Frozen processes can still be killed. Does nothing
 * without cgroups v2.
 */
export function setFrozen(scopes: readonly string[], isFrozen: boolean): void {
  for (const scope of scopes)
    ignoreDeletedCgroup(undefined, () =>
      writeFileSync(`${findCgroupRoot()}/${scope}/cgroup.freeze`, isFrozen ? '1' : '0', { flag: 'r+' }),
    )
}

/**
 * Returns the scope that a process or container runs in, or undefined if it isn't in one of Muster's
 * slices.
 */
export function readProcessScope(pid: number): string | undefined {
  return /:\/(muster\.slice\/[^/\n]+\/[^/\n]+\.scope)$/m.exec(readText(`/proc/${pid}/cgroup`))?.[1]
}

export function readScopePids(scope: string): number[] {
  return (readText(`${findCgroupRoot()}/${scope}/cgroup.procs`).match(/^[1-9]\d*/gm) ?? []).map(Number)
}

/**
 * Returns the bytes of memory that a scope uses and that the kernel can't reclaim, including tmpfs and
 * swap. Returns undefined if the kernel doesn't track the scope's memory.
 */
export function readScopeMemory(scope: string): number | undefined {
  const read = (file: string) => readText(`${findCgroupRoot('memory')}/${scope}/memory.${file}`)
  const stat = read('stat')
  if (stat === '') return undefined
  const parseBytes = (key: string) => Number(new RegExp(`^${key} (\\d+)`, 'm').exec(stat)?.[1] ?? 0)
  const kernelBytes =
    Math.max(0, parseBytes('kernel') - parseBytes('slab_reclaimable')) + parseBytes('sock')
  const swapBytes = parseBytes('swap') + Number(read('swap.current'))
  return parseBytes('(?:anon|rss)') + parseBytes('shmem') + kernelBytes + swapBytes
}

/**
 * Returns the total CPU time that an application's slice has used, and its current memory usage. Both
 * are undefined if the application has no slice.
 * @param measureBytes measures the memory of the given processes. It is the fallback if the kernel doesn't
 *   track a scope's memory
 */
export function readSliceUsage(
  application: string,
  measureBytes: (pids: readonly number[]) => number,
): {
  cpuMs: number | undefined
  memoryBytes: number | undefined
} {
  const slice = `${ROOT_SLICE}/${toSliceName(application)}`
  const micros = /^usage_usec (\d+)/.exec(readText(`${findCgroupRoot()}/${slice}/cpu.stat`))?.[1]
  const nanos = readText(`${CGROUPS}/cpuacct/${slice}/cpuacct.usage`)
  const sizes = listChildCgroups(slice).map(
    scope => readScopeMemory(scope) ?? measureBytes(readScopePids(scope)),
  )
  return {
    cpuMs: micros ? Number(micros) / 1e3 : nanos ? Number(nanos) / 1e6 : undefined,
    memoryBytes: sizes.length === 0 ? undefined : sumOf(sizes, bytes => bytes),
  }
}

/**
 * Counts the processes and threads in a slice or scope. Returns undefined if the kernel doesn't count
 * them, in which case it doesn't limit them either.
 */
export function countTasks(group: string): number | undefined {
  const text = readText(`${findCgroupRoot('pids')}/${group}/pids.current`)
  return text === '' ? undefined : Number(text)
}

/**
 * Returns true if an application uses more than 90% of the tasks that its slice allows, which leaves no
 * room for a build.
 */
export function isSliceNearTaskLimit(application: string): boolean {
  const slice = `${ROOT_SLICE}/${toSliceName(application)}`
  return (
    (countTasks(slice) ?? 0) > 0.9 * Number(readText(`${findCgroupRoot('pids')}/${slice}/pids.max`))
  )
}

/**
 * Lists the slices and scopes in which the kernel has refused to create a process or thread, and how
 * often. Before Linux 6.11, and with cgroups v1, only the scope keeps this count, so it is lost when
 * the scope is removed.
 */
export function readForkRefusals(): {
  group: string
  application: string | undefined
  count: number
}[] {
  return listChildCgroups(ROOT_SLICE).flatMap(slice => {
    const name = basename(slice, '.slice').slice('muster-'.length)
    const application = name === HOST_APPLICATION ? undefined : name.replaceAll('_', '-')
    return [slice, ...listChildCgroups(slice)].flatMap(group => {
      const count = Number(
        /^max (\d+)/.exec(readText(`${findCgroupRoot('pids')}/${group}/pids.events`))?.[1],
      )
      return count > 0 ? { group, application, count } : []
    })
  })
}

let expansionOptions: string[] | undefined

/**
 * Returns the option that stops `systemd-run` from expanding `$NAME` in arguments. Returns an empty
 * list before systemd 254, which doesn't expand them and doesn't know the option.
 */
function detectNoExpansionOption(): string[] {
  if (expansionOptions !== undefined) return expansionOptions
  const option = '--expand-environment=no'
  const { status, error } = spawnSync(findSystemProgram('systemd-run'), [option, '--version'])
  if (status === null) throw error ?? new Error('systemd-run was killed')
  return (expansionOptions = status === 0 ? [option] : [])
}

/**
 * Returns the mount point of the cgroup hierarchy for a controller. With cgroups v2, there is only one.
 * With v1, each controller has its own, and the default is the hierarchy in which systemd tracks
 * processes.
 */
export function findCgroupRoot(controller?: 'pids' | 'memory'): string {
  if (existsSync(`${CGROUPS}/cgroup.controllers`)) return CGROUPS
  return `${CGROUPS}/${controller ?? (existsSync(`${CGROUPS}/unified`) ? 'unified' : 'systemd')}`
}

function listChildCgroups(group: string): string[] {
  return ignoreDeletedCgroup([], () => readdirSync(`${findCgroupRoot()}/${group}`))
    .filter(name => /\.(slice|scope)$/.test(name))
    .map(name => `${group}/${name}`)
}

function readText(path: string): string {
  return ignoreDeletedCgroup('', () => readFileSync(path, 'utf8'))
}

/**
 * Calls `use`, and returns `fallback` if the cgroup no longer exists. systemd can delete an empty
 * cgroup at any time, after which its open files fail with ENODEV.
 */
export function ignoreDeletedCgroup<T>(fallback: T, use: () => T): T {
  try {
    return tryProcAccess(fallback, use)
  } catch (failure) {
    if (hasCode(failure, 'ENODEV')) return fallback
    throw failure
  }
}
