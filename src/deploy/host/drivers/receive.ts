/** Serves the requests that `muster deploy` sends to this host over one connection. */
import type { Readable, Writable } from 'node:stream'
import type { DeployReport } from '../../../replicas/rollout/responses.ts'
import { type Message, readMessages, writeMessage } from '../../protocol/channel.ts'
import { type Operation, OPERATIONS, type RequestFor } from '../../protocol/operations.ts'
import { HANDLERS, HostState, type OperationContext } from './operations.ts'

interface ReceiveOptions {
  readonly application: string
  /** The path of the agent's API socket. */
  readonly socket: string
  readonly input: Readable
  readonly output: Writable
  /** Converts an error to the fields that are sent to the user's machine. */
  readonly describe: (failure: unknown) => Pick<Message, 'error' | 'reason'>
}

/**
 * Serves requests until the input is closed. Resolves once all operations have stopped and their
 * temporary files have been removed.
 */
export async function serveRequests({
  application,
  socket,
  input,
  output,
  describe,
}: ReceiveOptions): Promise<void> {
  const host = new HostState(application, socket)
  const running = new Map<number, { abort: AbortController; ended: Promise<void> }>()
  const serve = async ({ id, operation = '', value }: Message, signal: AbortSignal) => {
    const send = (message: Omit<Message, 'id'>) => writeMessage(output, { id, ...message })
    const onLine = (line: string) => send({ line })
    const onReport = (report: DeployReport) => send({ report })
    try {
      if (!Object.hasOwn(OPERATIONS, operation))
        throw new Error(`this version of Muster does not support the operation ${operation}`)
      const context = { application, socket, host, signal, onLine, onReport }
      send({ value: (await runOperation(operation as Operation, value, context)) ?? {} })
    } catch (failure) {
      send(describe(failure))
    }
  }
  try {
    for await (const message of readMessages(input)) {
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
    // Abort the running operations, so that a build doesn't continue after the user has disconnected.
    for (const { abort } of running.values()) abort.abort(new Error('the connection was closed'))
    await Promise.all([...running.values()].map(({ ended }) => ended))
    await host.close()
  }
}

function runOperation<Name extends Operation>(name: Name, value: unknown, context: OperationContext) {
  return HANDLERS[name](OPERATIONS[name].request.parse(value) as RequestFor<Name>, context)
}
