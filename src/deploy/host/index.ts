/** The half of a deploy that runs on a server, as root. It copies out of an application's folders only when nothing runs in them. */
export { receive } from './drivers/receive.ts'
export { deleteVolume, REPOSITORY_NAME } from './drivers/deletions.ts'
