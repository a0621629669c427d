import { mkdirSync, renameSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'

/**
 * Replaces a small file in `run_dir` at once, without a sync to the disk. The files need no sync,
 * because they are useless after a reboot. `StateFile` is too slow here: keepalived would get its
 * priority late, and a killed agent would leave an outdated state.
 * @throws the system's error. Then the old file remains
 */
export function writeNow(path: string, text: string): void {
  mkdirSync(dirname(path), { recursive: true, mode: 0o700 })
  writeFileSync(`${path}.tmp`, text, { mode: 0o600 })
  renameSync(`${path}.tmp`, path)
}
