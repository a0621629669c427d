import { userInfo } from 'node:os'

/** Returns the person who runs this command, for the event log. With `sudo`, that is not root. */
export function userName(): string {
  try {
    return process.env['SUDO_USER'] || userInfo().username
  } catch {
    return `uid ${process.getuid?.()}` // in a container, a user may have no name
  }
}
