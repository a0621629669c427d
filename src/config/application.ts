/** The part of this module that reads the application's file. It is an entrance of its own, because no agent needs it. */
export {
  findHost,
  labelOf,
  readApplication,
  type ApplicationSpec,
  type HostSpec,
} from './application-file.ts'
export {
  type BuildPlan,
  buildPlanFor,
  CODE,
  imageOf,
  isContainer,
  type PlacedHost,
  poolOf,
  releaseFor,
  withSecrets,
} from './application-release.ts'
