/** Limits the CPU time of test programs, using cgroups v1 or v2. Needs root. */
import {
  accessSync,
  constants,
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmdirSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'

const IS_VERSION_1 = existsSync('/sys/fs/cgroup/cpu/cpu.cfs_quota_us')
const ROOT = IS_VERSION_1 ? '/sys/fs/cgroup/cpu' : '/sys/fs/cgroup'
const QUOTA_FILE = IS_VERSION_1 ? 'cpu.cfs_quota_us' : 'cpu.max'
const PERIOD_US = 100_000
const PREFIX = 'muster-test-'
/** A cgroup that is older than this was left behind by a test that crashed. */
const LEFTOVER_MS = 3_600_000

export function canLimitCpu(): boolean {
  try {
    accessSync(join(ROOT, 'cgroup.procs'), constants.W_OK)
    return IS_VERSION_1 || /\bcpu\b/.test(readFileSync(join(ROOT, 'cgroup.subtree_control'), 'utf8'))
  } catch {
    return false
  }
}

export class CpuLimits implements Disposable {
  readonly #directory: string

  constructor() {
    for (const name of readdirSync(ROOT).filter(name => name.startsWith(PREFIX)))
      if (Date.now() - Number.parseInt(name.slice(PREFIX.length), 10) > LEFTOVER_MS)
        remove(join(ROOT, name))
    this.#directory = mkdtempSync(join(ROOT, `${PREFIX}${Date.now()}-`))
    // By default, the whole cgroup would get the CPU share of one process on a busy machine. Give it
    // the share of ten processes instead.
    const [file, weight] = IS_VERSION_1 ? ['cpu.shares', '10240'] : ['cpu.weight', '1000']
    writeFileSync(join(this.#directory, file), weight)
    if (!IS_VERSION_1) writeFileSync(join(this.#directory, 'cgroup.subtree_control'), '+cpu')
  }

  /** Returns a command prefix that gives each process that is started with it a separate CPU limit. */
  each(cores: number): string[] {
    return entering(this.#directory, `echo ${cores * PERIOD_US} > "$own/${QUOTA_FILE}"`)
  }

  /**
   * Puts running processes under one shared limit, which also applies to any children they start later.
   */
  confine(pids: readonly string[], cores: number): void {
    const host = mkdtempSync(join(this.#directory, 'host-'))
    writeFileSync(join(host, QUOTA_FILE), String(cores * PERIOD_US))
    for (const pid of pids)
      try {
        writeFileSync(join(host, 'cgroup.procs'), pid)
      } catch (failure) {
        if (existsSync(`/proc/${pid}`)) throw failure
      }
  }

  [Symbol.dispose](): void {
    remove(this.#directory)
  }
}

function entering(parent: string, setLimit: string): string[] {
  const script = `own=$(mktemp -d ${parent}/XXXXXX) && ${setLimit} && echo 0 > "$own/cgroup.procs" && exec "$@"`
  return ['sh', '-c', script, 'sh']
}

function remove(cgroup: string): void {
  try {
    for (const entry of readdirSync(cgroup, { withFileTypes: true }))
      if (entry.isDirectory()) remove(join(cgroup, entry.name))
    rmdirSync(cgroup)
  } catch {
    // A process is still exiting. A later test will remove the cgroup.
  }
}
