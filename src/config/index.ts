/**
 * Loads the agent's configuration from files, environment variables and flags. The result is validated,
 * has all defaults filled in, and is frozen. If there are problems, a single `ConfigError` lists them
 * all with their locations. Each module defines the schema of its own settings.
 */
export { balancer as balancerSchema } from './balancer.ts'
export { checkAgainst } from './check.ts'
export type { CompleteBalancerSettings } from './complete.ts'
export type { ConfigWorld } from './drivers/world.ts'
export type { ReleaseSets } from './release-sets.ts'
export { loadLastGood, saveLastGood } from './last-good.ts'
export {
  DEFAULT_FILE,
  type AgentConfig,
  type ConfigInput,
  loadConfig,
  withReleaseSets,
} from './load.ts'
export { assertNoProblems, ConfigError, type ConfigProblem } from './problems.ts'
export { type NamedPath, pathsIn, programsIn, resolvePaths } from './schema-walk.ts'
export { facilityNumber } from './schema.ts'
export { SETTINGS } from './settings.ts'
export { leavesOf, settingChanges } from './changes.ts'
export { systemWorld } from './drivers/world.ts'
export { distrustOf } from './root-paths.ts'
export { mergeSources, yamlSource } from './source.ts'
export { EMPTY_SOURCE, type Path, type SettingsSource } from './text-file.ts'
export { substitute, type Variables } from './variables.ts'
