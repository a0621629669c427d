import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import type { LogLine, LogSink } from '../../sink.ts'
import { splitMessageText, formatPriority } from '../../syslog-message.ts'

interface SyslogOptions {
  /** The syslog facility, as a number from 0 to 23. */
  readonly facility: number
  /** The program name that appears in each message. */
  readonly tag: string
  /** The process ID to show after the tag. */
  readonly pid?: number
}

/**
 * The maximum length of one message's text. Muster splits longer lines itself, because if `logger`
 * split them, it would parse a priority at the start of each piece. A malicious application could then
 * start a piece with `<0>`, the emergency priority, so that syslog broadcasts its text to all
 * terminals.
 */
const TEXT_BYTES_MAX = 4_096

/**
 * Creates a sink that sends lines to the host's syslog. It runs the `logger` command from util-linux,
 * because Node doesn't support Unix datagram sockets.
 */
export function syslogSink({ facility, tag, pid }: SyslogOptions): LogSink {
  const sender = pid === undefined ? ['--tag', tag] : ['--tag', tag, `--id=${pid}`]
  const argv = ['--prio-prefix', ...sender, '--size', String(2 * TEXT_BYTES_MAX), '--socket-errors=on']
  const toMessages = (line: LogLine) =>
    splitMessageText(line.text.replaceAll('\n', ' '), TEXT_BYTES_MAX).map(
      piece => `${formatPriority(facility, line)}${piece}\n`,
    )
  return {
    name: 'syslog',
    write: (lines, signal) => runLogger(argv, lines.flatMap(toMessages).join(''), signal),
  }
}

async function runLogger(argv: readonly string[], input: string, signal: AbortSignal): Promise<void> {
  // `detached` keeps Ctrl-C from killing `logger`.
  const logger: ChildProcess = spawn('logger', argv, {
    stdio: ['pipe', 'ignore', 'pipe'],
    detached: true,
    signal,
    killSignal: 'SIGKILL',
  })
  let problem = ''
  // The pipes are missing if the agent has run out of file descriptors.
  logger.stderr?.on('data', (text: Buffer) => {
    problem = text.toString().slice(0, 200).trim()
  })
  logger.stdin?.on('error', () => undefined).end(input) // Errors are detected through the exit status instead.
  const [status, killedBy] = await once(logger, 'close').catch((failure: unknown) => {
    throw signal.aborted ? signal.reason : failure
  })
  if (status !== 0 || problem !== '')
    throw new Error(problem || `logger exited with ${status ?? killedBy}`)
}
