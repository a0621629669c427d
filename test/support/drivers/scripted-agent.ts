import { createServer, type Socket } from 'node:net'
import {
  type Decoded,
  decodeMsgpack,
  encodeMsgpack,
  type MsgpackValue,
  NeedMoreError,
  RawValue,
} from '../../../src/base/codec/index.ts'

/** Writes the header of a response or a pushed record, followed by the bodies. */
export type Say = (error: string, ...bodies: MsgpackValue[]) => void
/** Answers one RPC command in place of an agent. */
export type Script = (
  command: string,
  say: Say,
  body: ReadonlyMap<string, Decoded>,
  socket: Socket,
) => void

/** The commands whose requests have no body (serf-rpc 5). */
const WITHOUT_BODY = new Set(['members', 'leave', 'list-keys', 'stats'])

/**
 * A fake agent that answers the RPC handshake, and otherwise responds as the test's script tells it to.
 * Use it for states that a real agent only passes through briefly.
 */
export class ScriptedAgent implements AsyncDisposable {
  readonly rpc: string
  readonly #server
  readonly #sockets

  private constructor(rpc: string, server: ReturnType<typeof createServer>, sockets: Set<Socket>) {
    this.rpc = rpc
    this.#server = server
    this.#sockets = sockets
  }

  static async start(ip: string, script: Script): Promise<ScriptedAgent> {
    const sockets = new Set<Socket>()
    const server = createServer(socket => {
      sockets.add(socket)
      let held = Buffer.alloc(0)
      let header: ReadonlyMap<string, Decoded> | undefined
      const take = (value: ReadonlyMap<string, Decoded>) => {
        const command = textOf((header ?? value).get('Command'))
        const seq = Number((header ?? value).get('Seq'))
        if (header === undefined && !WITHOUT_BODY.has(command)) {
          header = value
          return
        }
        header = undefined
        const say: Say = (error, ...bodies) => {
          for (const message of [{ Error: error, Seq: seq }, ...bodies])
            socket.write(encodeMsgpack(message, 'new'))
        }
        if (command === 'handshake') say('')
        else script(command, say, value, socket)
      }
      socket.on('error', () => {})
      socket.on('data', (chunk: Buffer) => {
        held = Buffer.concat([held, chunk])
        try {
          while (held.length > 0) {
            const { value, end } = decodeMsgpack(held)
            held = held.subarray(end)
            if (value instanceof Map) take(value)
          }
        } catch (failure) {
          if (!(failure instanceof NeedMoreError)) throw failure
        }
      })
    })
    await new Promise<void>(resolve => void server.listen(0, ip, resolve))
    const { port } = server.address() as { port: number }
    return new ScriptedAgent(`${ip}:${port}`, server, sockets)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const socket of this.#sockets) socket.destroy()
    await new Promise(resolve => void this.#server.close(resolve))
  }
}

function textOf(value: Decoded | undefined): string {
  return value instanceof RawValue ? value.text : ''
}
