import { userInfo } from 'node:os'

/**
 * Returns the name of the user who runs this command, for the event log. Under `sudo`, returns the user
 * who called `sudo`.
 */
export function getInvokingUserName(): string {
  try {
    return process.env['SUDO_USER'] || userInfo().username
  } catch {
    return `uid ${process.getuid?.()}` // in a container, a user may have no name
  }
}
