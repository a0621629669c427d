/** announce: writes the services of this host into its tags, and tells each change to the cluster at once. */
export { TagsFile } from './drivers/tags-file.ts'
export { assertTagsFit, NodeTags } from './node-tags.ts'
export { untilStarted } from './until-started.ts'
export { HostConditions } from './conditions.ts'
export { readCpuWaitMs, StopMarker } from './drivers/conditions.ts'
