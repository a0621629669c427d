/**
 * The part of a deploy that runs on each host, as root. It only copies files out of an application's
 * directories while nothing is running in them.
 */
export { serveRequests } from './drivers/receive.ts'
export { deleteVolume, REPOSITORY_NAME } from './drivers/deletions.ts'
