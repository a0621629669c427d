/** The part of this module that reads a site's file. It is an entrance of its own, because no agent needs it. */
export { findHost, labelOf, readSite, type Site, type SiteHost } from './site-file.ts'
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
} from './site-release.ts'
