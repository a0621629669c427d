import { execFile } from 'node:child_process'
import { closeSync, writeSync } from 'node:fs'
import { promisify } from 'node:util'
import { type Log, messageOf } from '../../base/tools/index.ts'

/**
 * Prepares the notification that tells the service manager that the agent is up. Must be called before
 * any service starts, because it removes NOTIFY_SOCKET from the environment. A service that inherits
 * this variable, such as HAProxy, would notify systemd in the agent's name.
 * @param fd the `notification-fd` of s6. Child processes of Node do not inherit descriptors up to 15
 * @returns a function that sends the notification, and never rejects
 */
export function prepareReadyNotification(fd: number | undefined, log: Log): () => Promise<void> {
  const env = { ...process.env }
  delete process.env['NOTIFY_SOCKET']
  return async () => {
    try {
      if (fd !== undefined) {
        writeSync(fd, '\n')
        closeSync(fd)
      }
      // Use `systemd-notify`, because the notification is a datagram on a Unix socket, which Node
      // cannot send.
      if (env['NOTIFY_SOCKET'])
        await promisify(execFile)('systemd-notify', ['--no-block', '--ready'], { env })
    } catch (failure) {
      log.warn({ reason: messageOf(failure) }, 'cannot notify the service manager that the agent is up')
    }
  }
}
