/** A TCP relay that records when its first connection arrived, which is when an agent began to join. */
import { connect, createServer, type Server, type Socket } from 'node:net'

const GOSSIP_PORT = 7946

export class Relay implements AsyncDisposable {
  /** The time of the first connection, from `performance.now()`. Undefined until then. */
  firstAtMs: number | undefined
  readonly #server: Server
  readonly #sockets = new Set<Socket>()

  private constructor(to: string) {
    this.#server = createServer(from => this.#pass(from, connect(GOSSIP_PORT, to)))
  }

  /**
   * Forwards connections from the gossip port of `ip` to the gossip port of `to`. UDP isn't forwarded,
   * because joining takes only one TCP connection.
   */
  static async open(ip: string, to: string): Promise<Relay> {
    const relay = new Relay(to)
    await new Promise<void>(listening => relay.#server.listen(GOSSIP_PORT, ip, listening))
    return relay
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const socket of this.#sockets) socket.destroy()
    await new Promise(closed => this.#server.close(closed))
  }

  #pass(from: Socket, to: Socket): void {
    this.firstAtMs ??= performance.now()
    for (const [socket, other] of [
      [from, to],
      [to, from],
    ] as const) {
      this.#sockets.add(socket)
      socket.setNoDelay(true)
      socket.pipe(other)
      socket.once('error', () => other.destroy())
      socket.once('close', () => this.#sockets.delete(socket))
    }
  }
}
