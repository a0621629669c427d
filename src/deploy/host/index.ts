/** The half of a deploy that runs on a server, as root. It never walks by path through a folder that another user can change. */
export { receive } from './drivers/receive.ts'
