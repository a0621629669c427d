/** Limits the CPU time of test programs, with cgroups of version 1 or 2. Needs root. */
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
/** An older cgroup is from a test that has crashed. */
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
    // By default, all programs together would get the share of one process on a busy machine. Now it is that of ten.
    const [file, weight] = IS_VERSION_1 ? ['cpu.shares', '10240'] : ['cpu.weight', '1000']
    writeFileSync(join(this.#directory, file), weight)
    if (!IS_VERSION_1) writeFileSync(join(this.#directory, 'cgroup.subtree_control'), '+cpu')
  }

  /** Returns the first words of a command. Each process that starts with them gets its own limit. */
  each(cores: number): string[] {
    return entering(this.#directory, `echo ${cores * PERIOD_US} > "$own/${QUOTA_FILE}"`)
  }

  /** Moves running processes under one limit. Their later children share it. */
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
    // A process is still ending. A later test removes the cgroup.
  }
}
