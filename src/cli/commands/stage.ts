import { APPLICATION_NAME } from '../../replicas/applications/schema.ts'
import { type ApiOptions, socketOf } from '../options/api-options.ts'
import type { CommandSpec } from '../options/command-spec.ts'
import { errorText, exitCodeOf } from '../output/exit.ts'
import { UsageError } from '../output/usage-error.ts'
import { type Message, readMessages, writeMessage } from '../application/channel.ts'
import { OPERATIONS, type Operations, StageHost } from '../application/stage.ts'

export const command: CommandSpec = {
  options: [],
  notes: 'It reads requests until its input ends. They can have secrets, so they are no arguments.',
  examples: ['muster stage shop'],
  connection: 'none',
  printsJson: false,
  run: runStage,
}

async function runStage(options: ApiOptions, [application = '']: readonly string[]): Promise<void> {
  if (!APPLICATION_NAME.test(application)) throw new UsageError('only muster deploy uses this command')
  process.umask(0o022)
  // Without the laptop, this process still cleans up.
  process.stdout.removeAllListeners('error').on('error', () => undefined)
  const socket = socketOf(options)
  const host = new StageHost(application, socket)
  const running = new Map<number, { abort: AbortController; ended: Promise<void> }>()
  const serve = async ({ id, operation = '', value }: Message, signal: AbortSignal) => {
    const send = (message: Omit<Message, 'id'>) => writeMessage(process.stdout, { id, ...message })
    const onLine = (line: string) => send({ line })
    const context = {
      application,
      socket,
      host,
      signal,
      onLine,
      onReport: (report: object) => send({ report }),
    }
    try {
      if (!Object.hasOwn(OPERATIONS, operation))
        throw new Error(`this Muster does not know ${operation}`)
      send({ value: await OPERATIONS[operation as keyof Operations](value as never, context) })
    } catch (failure) {
      send({ error: errorText(failure), status: exitCodeOf(failure) })
    }
  }
  try {
    for await (const message of readMessages(process.stdin)) {
      const { id } = message
      const abort = running.get(id)?.abort ?? new AbortController()
      if (message.cancels) abort.abort(new Error('interrupted'))
      else
        running.set(id, {
          abort,
          ended: serve(message, abort.signal).then(() => void running.delete(id)),
        })
    }
  } finally {
    // A build must not go on unseen.
    for (const { abort } of running.values()) abort.abort(new Error('the connection has ended'))
    await Promise.all([...running.values()].map(({ ended }) => ended))
    await host.close()
  }
}
