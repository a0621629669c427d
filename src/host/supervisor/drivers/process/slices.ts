/**
 * Each application has a slice of systemd, and each of its commands has a scope in it (docs/decisions/0072). A process
 * cannot leave its scope. The limits are in `packaging/systemd`. This file reads cgroups of version 1 and 2.
 */
import { spawnSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { basename } from 'node:path'
import { hasCode, isRoot, readProc, sumOf, systemProgram } from '../../../../base/tools/index.ts'
import { hasLimits, type ServiceSpec } from '../../spec.ts'

const CGROUPS = '/sys/fs/cgroup'
const ALL = 'muster.slice'
/** The slice for the services of a host's own file that have a limit. No application has such a name. */
const OF_HOST = '_host'
/** A share of the host's tasks: about 1,100 for each GB of memory. It is systemd's default, so a container has it, too. */
const TASKS_MAX = '15%'
const SYSTEMD_MS = 10_000

/** True if this process can make scopes: it is root, systemd runs, and Muster's units are installed. */
export function hasSlices(): boolean {
  const isInstalled = (folder: string) => existsSync(`${folder}/systemd/system/${ALL}`)
  return isRoot() && existsSync('/run/systemd/system') && ['/usr/lib', '/etc'].some(isInstalled)
}

/** A `-` in a slice's name would nest it, so `shop-staging` would be inside `shop`. */
export function sliceOf(application: string): string {
  return `muster-${application.replaceAll('-', '_')}.slice`
}

export function getsScope(spec: ServiceSpec): boolean {
  return hasLimits(spec) && hasSlices()
}

/**
 * Returns a command prefix that moves a process into a new scope. It keeps its pid, its parent and its open files.
 * @param label a part of the scope's name, for `findScopes`
 * @param cpuWeight its share beside the other scopes of the application, which have 100
 */
export function inScope(spec: ServiceSpec, label: string, cpuWeight?: number): string[] {
  if (!getsScope(spec)) return []
  const { application = OF_HOST, name, cpus, pids_limit = TASKS_MAX } = spec
  return [
    systemProgram('systemd-run'),
    '--scope',
    '--quiet',
    ...withoutExpansion(),
    `--slice=${sliceOf(application)}`,
    `--unit=muster-${label}-${randomBytes(4).toString('hex')}.scope`,
    `--description=${name}`, // the default is the command line, which each user could read
    `--property=TasksMax=${pids_limit}`,
    ...(cpus === undefined ? [] : [`--property=CPUQuota=${Math.ceil(cpus * 100)}%`]),
    ...(cpuWeight === undefined ? [] : [`--property=CPUWeight=${cpuWeight}`]),
    '--',
  ]
}

/** Returns the paths of the scopes that `inScope` has made, such as `muster.slice/muster-shop.slice/NAME.scope`. It finds no container. */
export function findScopes(wanted: { application?: string | undefined; label?: string }): string[] {
  if (!hasSlices()) return []
  const { application, label } = wanted
  const slices = application === undefined ? groupsIn(ALL) : [`${ALL}/${sliceOf(application)}`]
  return slices.flatMap(groupsIn).filter(scope => {
    const own = /^muster-(.+)-\w+\.scope$/.exec(basename(scope))?.[1]
    return own !== undefined && own === (label ?? own)
  })
}

/**
 * Kills all processes of these scopes, also those that fork meanwhile.
 * @returns false if none was left
 */
export function killScopes(scopes: readonly string[]): boolean {
  const units = scopes.filter(scope => pidsOf(scope).length > 0).map(scope => basename(scope))
  if (units.length === 0) return false
  const options = { timeout: SYSTEMD_MS, env: {} }
  const { status } = spawnSync(systemProgram('systemctl'), ['kill', '--signal=KILL', ...units], options)
  // It fails if a scope has just ended, and while systemd restarts.
  if (status !== 0)
    for (const pid of scopes.flatMap(pidsOf)) readProc(false, () => process.kill(pid, 'SIGKILL'))
  return true
}

/** Pauses or continues all processes of these scopes. They can still be killed. Without version 2, nothing happens. */
export function setFrozen(scopes: readonly string[], isFrozen: boolean): void {
  for (const scope of scopes)
    whileThere(undefined, () =>
      writeFileSync(`${treeOf()}/${scope}/cgroup.freeze`, isFrozen ? '1' : '0', { flag: 'r+' }),
    )
}

/** Returns the scope of a process or a container. Undefined if it is in no slice of Muster. */
export function scopeOf(pid: number): string | undefined {
  return /:\/(muster\.slice\/[^/\n]+\/[^/\n]+\.scope)$/m.exec(readText(`/proc/${pid}/cgroup`))?.[1]
}

export function pidsOf(scope: string): number[] {
  return (readText(`${treeOf()}/${scope}/cgroup.procs`).match(/^[1-9]\d*/gm) ?? []).map(Number)
}

/** Returns the bytes of a scope that the kernel cannot drop, also those in a tmpfs or in swap. Undefined if it does not count them. */
export function memoryOf(scope: string): number | undefined {
  const read = (file: string) => readText(`${treeOf('memory')}/${scope}/memory.${file}`)
  const stat = read('stat')
  if (stat === '') return undefined
  const bytesOf = (key: string) => Number(new RegExp(`^${key} (\\d+)`, 'm').exec(stat)?.[1] ?? 0)
  const ofKernel = Math.max(0, bytesOf('kernel') - bytesOf('slab_reclaimable')) + bytesOf('sock')
  const inSwap = bytesOf('swap') + Number(read('swap.current'))
  return bytesOf('(?:anon|rss)') + bytesOf('shmem') + ofKernel + inSwap
}

/** Returns the CPU time of an application's slice since its start, and its memory. Undefined without a slice. @param bytesOf counts where the kernel does not */
export function readSliceUsage(
  application: string,
  bytesOf: (pids: readonly number[]) => number,
): {
  cpuMs: number | undefined
  memoryBytes: number | undefined
} {
  const slice = `${ALL}/${sliceOf(application)}`
  const micros = /^usage_usec (\d+)/.exec(readText(`${treeOf()}/${slice}/cpu.stat`))?.[1]
  const nanos = readText(`${CGROUPS}/cpuacct/${slice}/cpuacct.usage`)
  const sizes = groupsIn(slice).map(scope => memoryOf(scope) ?? bytesOf(pidsOf(scope)))
  return {
    cpuMs: micros ? Number(micros) / 1e3 : nanos ? Number(nanos) / 1e6 : undefined,
    memoryBytes: sizes.length === 0 ? undefined : sumOf(sizes, bytes => bytes),
  }
}

/** Counts the processes and threads of a slice or a scope. Undefined if the kernel does not count them, and so does not limit them. */
export function tasksOf(group: string): number | undefined {
  const text = readText(`${treeOf('pids')}/${group}/pids.current`)
  return text === '' ? undefined : Number(text)
}

/** True if an application has nearly all tasks that its slice allows. Then no build can run there. */
export function isSliceFull(application: string): boolean {
  const slice = `${ALL}/${sliceOf(application)}`
  return (tasksOf(slice) ?? 0) > 0.9 * Number(readText(`${treeOf('pids')}/${slice}/pids.max`))
}

/**
 * Lists the slices and scopes in which the kernel has refused a new process or thread, and how often. Before Linux 6.11,
 * and with version 1, only the scope counts that. So the count ends with the scope.
 */
export function readRefusals(): { group: string; application: string | undefined; count: number }[] {
  return groupsIn(ALL).flatMap(slice => {
    const name = basename(slice, '.slice').slice('muster-'.length)
    const application = name === OF_HOST ? undefined : name.replaceAll('_', '-')
    return [slice, ...groupsIn(slice)].flatMap(group => {
      const count = Number(/^max (\d+)/.exec(readText(`${treeOf('pids')}/${group}/pids.events`))?.[1])
      return count > 0 ? { group, application, count } : []
    })
  })
}

let expansionOptions: string[] | undefined

/** Newer versions of systemd replace `$NAME` in the arguments. Those before 254 do not, and do not know the option. */
function withoutExpansion(): string[] {
  if (expansionOptions !== undefined) return expansionOptions
  const option = '--expand-environment=no'
  const { status, error } = spawnSync(systemProgram('systemd-run'), [option, '--version'])
  if (status === null) throw error ?? new Error('systemd-run was killed')
  return (expansionOptions = status === 0 ? [option] : [])
}

/** Version 1 has a tree for each controller, and one in which systemd keeps track of processes. */
function treeOf(controller?: 'pids' | 'memory'): string {
  if (existsSync(`${CGROUPS}/cgroup.controllers`)) return CGROUPS
  return `${CGROUPS}/${controller ?? (existsSync(`${CGROUPS}/unified`) ? 'unified' : 'systemd')}`
}

function groupsIn(group: string): string[] {
  return whileThere([], () => readdirSync(`${treeOf()}/${group}`))
    .filter(name => /\.(slice|scope)$/.test(name))
    .map(name => `${group}/${name}`)
}

function readText(path: string): string {
  return whileThere('', () => readFileSync(path, 'utf8'))
}

/** systemd deletes an empty group at any time. A file that is open then gives ENODEV. */
function whileThere<T>(fallback: T, use: () => T): T {
  try {
    return readProc(fallback, use)
  } catch (failure) {
    if (hasCode(failure, 'ENODEV')) return fallback
    throw failure
  }
}
