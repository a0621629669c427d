import { mkdirSync, renameSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'

/**
 * Replaces a small file in `run_dir` synchronously and atomically, without flushing it to disk. These
 * files don't need flushing, because they are useless after a reboot.
 *
 * `StateFile` is too slow for this purpose: keepalived would get its priority late, and an agent that
 * is killed would leave outdated state behind.
 * @throws if the file cannot be written, in which case the old file remains
 */
export function replaceRunFileSync(path: string, text: string): void {
  mkdirSync(dirname(path), { recursive: true, mode: 0o700 })
  writeFileSync(`${path}.tmp`, text, { mode: 0o600 })
  renameSync(`${path}.tmp`, path)
}
