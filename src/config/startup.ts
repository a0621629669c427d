/** Chooses the configuration that an agent starts with, so that no single mistake stops the host. */
import { messageOf } from '../base/tools/index.ts'
import { type HostAccess, systemHostAccess } from './drivers/host-access.ts'
import { loadLastGoodConfig } from './last-good.ts'
import { type AgentConfig, type ConfigInput, loadConfig, locateDirectories } from './load.ts'
import { readReleaseSets } from './release-sets.ts'

export interface StartupConfig {
  readonly config: AgentConfig
  /** The error in the operator's files, if `config` comes from their last good copies. */
  readonly fileError?: unknown
}

/**
 * Loads the configuration with as many applications as possible. If the operator's files and a release
 * don't fit together, the last good files are tried before the application is left out, because an edit
 * is the more likely cause.
 * @param mayUseLastGood False if someone is at the terminal to fix an error in the files.
 * @throws ConfigError if the operator's files are invalid, and there is no fallback.
 */
export function loadStartupConfig(
  input: ConfigInput,
  mayUseLastGood: boolean,
  host: HostAccess = systemHostAccess,
): StartupConfig {
  let firstError: unknown
  for (const load of [loadConfig, loadWithoutBrokenApplications])
    try {
      return { config: load(input, host) }
    } catch (fileError) {
      firstError ??= fileError
      const config = mayUseLastGood ? loadLastGoodConfig(input, host, load) : undefined
      if (config !== undefined) return { config, fileError }
    }
  throw firstError
}

/**
 * Loads the operator's settings, and adds each application whose release works on this host.
 * @returns the configuration, and a sentence about each application that was left out
 * @throws ConfigError if the operator's settings are invalid on their own.
 */
export function loadEachApplication(input: ConfigInput, host: HostAccess = systemHostAccess) {
  let config = loadConfig({ ...input, releaseSets: {} }, host)
  const saved = readReleaseSets(locateDirectories(input, host), undefined)
  const leftOut = saved.sources.flatMap(source => source.warnings)
  for (const [name, releaseSet] of Object.entries(saved.releaseSets))
    try {
      config = loadConfig(
        { ...input, releaseSets: { ...config.releaseSets, [name]: releaseSet } },
        host,
      )
    } catch (failure) {
      leftOut.push(`${name} will not run until its next deploy, because of ${messageOf(failure)}`)
    }
  return { config, leftOut }
}

function loadWithoutBrokenApplications(input: ConfigInput, host?: HostAccess): AgentConfig {
  const { config, leftOut } = loadEachApplication(input, host)
  return Object.freeze({ ...config, warnings: [...config.warnings, ...leftOut] })
}
