import { join } from 'node:path'
import { type Log, messageOf, writeFileAtomic } from '../base/tools/index.ts'
import { type HostAccess, systemHostAccess } from './drivers/host-access.ts'
import { type AgentConfig, type ConfigInput, loadConfig } from './load.ts'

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
 * @returns Undefined if there are no copies, or if this version of Muster can't use them.
 */
export function loadLastGoodConfig(
  input: ConfigInput,
  host: HostAccess = systemHostAccess,
): AgentConfig | undefined {
  try {
    // Read only the `state_dir:` line, because the rest of the file may be invalid.
    const readStateDirLine = (path: string) => /^state_dir:.*/m.exec(host.readText(path))?.[0] ?? '{}'
    const { state_dir } = loadConfig({ ...input, textOf: readStateDirLine }, host)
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
    return loadConfig({ ...input, textOf }, { ...host, readEnvFile })
  } catch {
    return undefined
  }
}
