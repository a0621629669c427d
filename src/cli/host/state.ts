/** Brings the state directory to this version's format before an agent uses it. */
import { existsSync } from 'node:fs'
import {
  FORMAT,
  findInstallDirectory,
  type Log,
  messageOf,
  systemClock,
} from '../../base/tools/index.ts'
import { type ConfigInput, locateDirectories } from '../../config/index.ts'
import {
  assertKnownFormat,
  commitMigration,
  migrateState,
  type StateLocation,
} from '../../replicas/migrations/index.ts'
import { assertEnvFilesKeepValues } from './reread-values.ts'

/**
 * Migrates the state if it has an older format. This comes before the configuration is loaded, because
 * the configuration includes the stored releases.
 * @throws if the state has a newer format, or if the migration fails
 */
export async function prepareState(input: ConfigInput): Promise<void> {
  const location = locateState(input)
  if (location === undefined || !existsSync(location.stateDir)) return
  if (assertKnownFormat(location.stateDir)?.number === FORMAT.number) return
  assertEnvFilesKeepValues(input, location.stateDir)
  await withoutAgent(location, () => migrateState(location))
}

/**
 * Makes the last migration final, now that the agent is up. During an upgrade of the Debian package,
 * that is left to the package, which can still go back to the previous version. Never throws.
 */
export async function commitUnlessUpgrading(stateDir: string, log: Log): Promise<void> {
  if (existsSync(`${findInstallDirectory()}-previous`)) return
  await commitMigration(stateDir).catch(failure =>
    log.warn({ reason: messageOf(failure) }, 'cannot delete the files of the previous format'),
  )
}

/** Returns undefined if the setting `state_dir` or `run_dir` is invalid. */
export function locateState(input: ConfigInput): StateLocation | undefined {
  const found = locateDirectories(input)
  return (
    found && { stateDir: found.state_dir, runDir: found.run_dir, dockerSocket: found.docker?.socket }
  )
}

/**
 * Runs `work` while no agent can use the state.
 * @throws if an agent is running, or if another user owns one of the directories
 */
export async function withoutAgent({ stateDir, runDir }: StateLocation, work: () => Promise<void>) {
  const { ensureTrustedDirectory, lockRunDir } = await import('../../agent/index.ts')
  const lock = await lockRunDir(runDir, systemClock, new AbortController().signal)
  try {
    ensureTrustedDirectory('state_dir', stateDir)
    await work()
  } finally {
    lock.release({ remove: true })
  }
}
