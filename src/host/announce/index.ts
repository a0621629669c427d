/**
 * Publishes this host's services in its record and tags, and announces each change to the cluster
 * immediately.
 */
export { TagsFile } from './drivers/tags-file.ts'
export { assertTagsFit, NodeTags } from './node-tags.ts'
export { waitForServicesToStart } from './until-started.ts'
export { HostConditions } from './conditions.ts'
export { readCpuWaitMs, StopMarker } from './drivers/conditions.ts'
