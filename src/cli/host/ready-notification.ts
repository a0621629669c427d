import { execFile } from 'node:child_process'
import { closeSync, writeSync } from 'node:fs'
import { promisify } from 'node:util'
import { type Log, messageOf } from '../../base/tools/index.ts'

/**
 * Prepares the message to the service manager that the agent is up. Must be called before any service starts:
 * a service that inherits NOTIFY_SOCKET would speak for the agent. HAProxy does so, for example.
 * @param fd the `notification-fd` of s6. Node passes no descriptor up to 15 on to other programs
 * @returns a function that sends the message, and never rejects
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
      // Node cannot send datagrams to a unix socket.
      if (env['NOTIFY_SOCKET'])
        await promisify(execFile)('systemd-notify', ['--no-block', '--ready'], { env })
    } catch (failure) {
      log.warn({ reason: messageOf(failure) }, 'cannot tell the service manager that the agent is up')
    }
  }
}
