/**
 * Loads the agent's configuration from files, environment variables and flags. The result is validated,
 * has all defaults filled in, and is frozen. If there are problems, a single `ConfigError` lists them
 * all with their locations. Each module defines the schema of its own settings.
 */
export { balancer as balancerSchema } from './balancer.ts'
export { checkAgainstSchema } from './check.ts'
export type { CompleteBalancerSettings } from './complete.ts'
export type { HostAccess } from './drivers/host-access.ts'
export type { ReleaseSets } from './release-sets.ts'
export { loadLastGoodConfig, saveLastGoodConfig } from './last-good.ts'
export {
  DEFAULT_FILE,
  type AgentConfig,
  type ConfigInput,
  loadConfig,
  listEnvFiles,
  locateDirectories,
  reloadWithReleaseSets,
} from './load.ts'
export { assertNoProblems, ConfigError, type ConfigProblem } from './problems.ts'
export {
  type NamedPath,
  listSettingPaths,
  listProgramsInSettings,
  resolvePaths,
} from './schema-walk.ts'
export { facilityNumber } from './schema.ts'
export { SETTINGS } from './settings.ts'
export { flattenSettings, listSettingChanges } from './changes.ts'
export { systemHostAccess } from './drivers/host-access.ts'
export { findTrustProblem } from './root-paths.ts'
export { loadEachApplication, loadStartupConfig } from './startup.ts'
export { mergeSources, parseYamlSource } from './source.ts'
export { EMPTY_SOURCE, findNestingProblem, type Path, type SettingsSource } from './text-file.ts'
export { substituteVariables, type Variables } from './variables.ts'
export { readLastGoodFiles } from './last-good.ts'
