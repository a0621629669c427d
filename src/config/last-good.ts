import { join } from 'node:path'
import { type Log, messageOf, writeFileAtomic } from '../base/tools/index.ts'
import { type HostAccess, systemHostAccess } from './drivers/host-access.ts'
import { type AgentConfig, type ConfigInput, loadConfig, locateDirectories } from './load.ts'

const FILE = 'last-good-files.json'

/**
 * Saves a copy of the active configuration's files, so that `loadLastGoodConfig` can fall back to them. Never
 * throws.
 */
export async function saveLastGoodConfig({ state_dir, texts }: AgentConfig, log: Log): Promise<void> {
  try {
    await writeFileAtomic(join(state_dir, FILE), JSON.stringify(texts))
  } catch (failure) {
    log.warn({ reason: messageOf(failure) }, 'cannot save a copy of the configuration files')
  }
}

/**
 * Loads the last good configuration from the copies that `saveLastGoodConfig` saved. This is the fallback
 * when the real files contain an error, so that a mistake in `muster.yaml` doesn't take the host out of
 * service at its next boot.
 * @param load Loads the configuration from the copies.
 * @returns Undefined if there are no copies, or if this version of Muster can't use them.
 */
export function loadLastGoodConfig(
  input: ConfigInput,
  host: HostAccess = systemHostAccess,
  load: typeof loadConfig = loadConfig,
): AgentConfig | undefined {
  try {
    const { state_dir = '' } = locateDirectories(input, host) ?? {}
    const copies = JSON.parse(host.readText(join(state_dir, FILE))) as Record<string, string>
    // If an `env_file` can't be read, use its saved copy. Otherwise an application could prevent the
    // agent from starting by making that file unreadable.
    const readEnvFile: HostAccess['readEnvFile'] = (path, user) => {
      try {
        return host.readEnvFile(path, user)
      } catch (failure) {
        if (copies[path] === undefined) throw failure
        return copies[path]
      }
    }
    // A file without a copy was added later, so treat it as empty.
    const textOf = (path: string) => copies[path] ?? '{}'
    return load({ ...input, textOf }, { ...host, readEnvFile })
  } catch {
    return undefined
  }
}
