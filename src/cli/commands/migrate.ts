/** The steps with which the Debian package upgrades a host (docs/internals/formats.md). */
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { formatBytes, isNewerVersion, MusterError, UsageError } from '../../base/tools/index.ts'
import { type ConfigInput, loadEachApplication } from '../../config/index.ts'
import {
  commitMigration,
  copyMigratedReleases,
  readFormat,
  type StateLocation,
  undoMigration,
} from '../../replicas/migrations/index.ts'
import { assertEnvFilesKeepValues } from '../host/reread-values.ts'
import { locateState, withoutAgent } from '../host/state.ts'
import type { CommandSpec } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [],
  notes: `check         verifies that this version can read the host's configuration and state, and prints the state directory
commit        makes the last migration final
undo VERSION  gives the state back the format that VERSION can read`,
  examples: ['muster migrate check'],
  connection: 'none',
  printsJson: false,
  run: (_options: object, [step, version]: readonly string[]) => runStep(step, version),
}

class UpgradeError extends MusterError {
  readonly code = 'UPGRADE'
}

async function runStep(step: string | undefined, version: string | undefined): Promise<void> {
  const input = { env: process.env }
  const location = locateState(input)
  if (location === undefined) throw new UpgradeError('the setting state_dir or run_dir is invalid')
  if (step === 'check') await check(input, location)
  else if (step === 'commit') await commitMigration(location.stateDir)
  else if (step === 'undo' && version !== undefined) await undo(location, version)
  else throw new UsageError('this command is for internal use by the Debian package')
}

/** Loads the configuration as the agent would after a migration, without changing the state. */
async function check(input: ConfigInput, { stateDir }: StateLocation): Promise<void> {
  assertEnvFilesKeepValues(input, stateDir)
  using copy = mkdtempDisposableSync(`${tmpdir()}/muster-check.`)
  const missingBytes = await copyMigratedReleases(stateDir, copy.path)
  if (missingBytes > 0)
    throw new UpgradeError(
      `the disk needs ${formatBytes(missingBytes)} more free space, to keep the data of removed applications as snapshots`,
    )
  const { leftOut } = loadEachApplication({ ...input, flags: { 'state-dir': [copy.path] } })
  if (leftOut.length > 0) throw new UpgradeError(leftOut.join('\n').replaceAll(copy.path, stateDir))
  process.stdout.write(`${stateDir}\n`)
}

async function undo(location: StateLocation, version: string): Promise<void> {
  const { stateDir } = location
  const isTooNew = () => isNewerVersion(readFormat(stateDir)?.since ?? '', version)
  if (readFormat(stateDir) === undefined || isTooNew())
    await withoutAgent(location, () => undoMigration(stateDir))
  if (isTooNew()) throw new UpgradeError(`${stateDir} has a format that Muster ${version} cannot read`)
}
