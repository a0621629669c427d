import { mkdirSync, renameSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'

/**
 * Replaces a small file in `run_dir` before the pass goes on. `StateFile` would wait for the disk: a priority would
 * come late, and a killed agent would leave an outdated state. A boot makes these files worthless anyway.
 * @throws the system's error. Then the old file remains
 */
export function writeNow(path: string, text: string): void {
  mkdirSync(dirname(path), { recursive: true, mode: 0o700 })
  writeFileSync(`${path}.tmp`, text, { mode: 0o600 })
  renameSync(`${path}.tmp`, path)
}
