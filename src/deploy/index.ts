/**
 * deploy: replaces the running version of a service, and tells how far that has come.
 */
export { Deploys } from './reported-deploys.ts'
export { Releases } from './releases.ts'
export { rolloutOf } from './rollout.ts'
export { envFileChanges, withCurrentEnvFiles } from './env-files.ts'
