import { join } from 'node:path'
import { type Log, messageOf, writeFileAtomic } from '../base/tools/index.ts'
import { type ConfigWorld, systemWorld } from './drivers/world.ts'
import { type AgentConfig, type ConfigInput, loadConfig } from './load.ts'

const FILE = 'last-good-files.json'

/** Copies the files of a configuration that is active, for `loadLastGood`. Never throws. */
export async function saveLastGood({ state_dir, texts }: AgentConfig, log: Log): Promise<void> {
  try {
    await writeFileAtomic(join(state_dir, FILE), JSON.stringify(texts))
  } catch (failure) {
    log.warn({ reason: messageOf(failure) }, 'cannot save a copy of the configuration files')
  }
}

/**
 * Loads the last good configuration from the copies that `saveLastGood` has made. It is used if the
 * real files have an error. Otherwise a wrong line in `muster.yaml` would take the host out of service
 * at its next boot.
 * @returns undefined if there are no copies, or if this version of Muster cannot use them
 */
export function loadLastGood(
  input: ConfigInput,
  world: ConfigWorld = systemWorld,
): AgentConfig | undefined {
  try {
    // Reads only the line `state_dir:`, because the rest of the file may be broken.
    const lineOf = (path: string) => /^state_dir:.*/m.exec(world.readText(path))?.[0] ?? '{}'
    const { state_dir } = loadConfig({ ...input, textOf: lineOf }, world)
    const copies = JSON.parse(world.readText(join(state_dir, FILE))) as Record<string, string>
    // An application that spoils its `env_file` must not keep the agent from starting.
    const readEnvFile: ConfigWorld['readEnvFile'] = (path, user) => {
      try {
        return world.readEnvFile(path, user)
      } catch (failure) {
        if (copies[path] === undefined) throw failure
        return copies[path]
      }
    }
    const textOf = (path: string) => copies[path] ?? '{}' // without a copy, the file is new
    return loadConfig({ ...input, textOf }, { ...world, readEnvFile })
  } catch {
    return undefined
  }
}
