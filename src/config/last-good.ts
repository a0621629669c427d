import { join, resolve } from 'node:path'
import { type Log, messageOf, parseEnvFile, writeFileAtomic } from '../base/tools/index.ts'
import { type HostAccess, systemHostAccess } from './drivers/host-access.ts'
import { type AgentConfig, type ConfigInput, loadConfig, locateDirectories } from './load.ts'

const FILE = 'last-good-files.json'
const FILE_BYTES_MAX = 16 * 2 ** 20

/**
 * Saves a copy of the active configuration's files, so that `loadLastGoodConfig` can fall back to them. Never
 * throws.
 */
export async function saveLastGoodConfig({ state_dir, texts }: AgentConfig, log: Log): Promise<void> {
  try {
    // Several projects can share a state directory, and each has a file called `muster.yaml`.
    const copies = Object.entries(texts).map(([path, text]) => [resolve(path), text])
    await writeFileAtomic(join(state_dir, FILE), JSON.stringify(Object.fromEntries(copies)))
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
    const copies = readLastGoodFiles(state_dir, host)
    // If an `env_file` can't be read or parsed, use its saved copy. Otherwise an application could prevent the
    // agent from starting by damaging that file.
    const readEnvFile: HostAccess['readEnvFile'] = (path, user) => {
      try {
        const text = host.readEnvFile(path, user)
        parseEnvFile(text, path)
        return text
      } catch (failure) {
        if (copies[path] === undefined) throw failure
        return copies[path]
      }
    }
    const copyOf = (path: string) => copies[resolve(host.workingDirectory(), path)]
    // A file without a copy was added later, so treat it as empty.
    const config = load({ ...input, textOf: path => copyOf(path) ?? '{}' }, { ...host, readEnvFile })
    const isOfOtherFiles =
      config.files.length > 0 && config.files.every(path => copyOf(path) === undefined)
    return isOfOtherFiles ? undefined : config
  } catch {
    return undefined
  }
}

/**
 * Returns the copies of the configuration files and env files, by path.
 * @throws if there are none
 */
export function readLastGoodFiles(
  stateDir: string,
  host: HostAccess = systemHostAccess,
): Record<string, string> {
  return JSON.parse(host.readText(join(stateDir, FILE), FILE_BYTES_MAX))
}
