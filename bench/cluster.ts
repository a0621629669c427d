/** A large cluster of agents, which a benchmark queries over persistent RPC connections. */
import { connectRpc, type RpcClient } from '../src/gossip/serf/index.ts'
import type { AgentKind } from '../test/harness/members.ts'
import { bareLoopback } from '../test/harness/namespaces.ts'
import type { TestProcess } from '../test/harness/test-process.ts'
import { Tier } from '../test/harness/tier.ts'
import { eventually } from '../test/harness/wait.ts'

/** The number of agents that start at the same time. More would need too much CPU time. */
const BATCH = 10
const WHOLE_MS = 120_000
const WHOLE_TRIES = 6

/** The numbers of members that an agent sees as alive, failed and left. */
export interface Counts {
  readonly alive: number
  readonly failed: number
  readonly left: number
}

/** A tier that keeps an RPC connection to each agent that it is asked about. */
export class MeasuredCluster extends Tier {
  readonly #clients = new Map<number, RpcClient>()

  constructor() {
    super(bareLoopback())
  }

  /** Starts agents `n1`, `n2` … that join host 1, and waits until they answer. */
  async startAll(kind: AgentKind, hosts: readonly number[]): Promise<TestProcess[]> {
    const started: TestProcess[] = []
    // The first host starts alone, so that the others find it.
    for (let i = 0, size = 1; i < hosts.length; i += size, size = BATCH) {
      const batch = hosts.slice(i, i + size)
      const flags = (host: number) => [
        '-tag=role=backend',
        ...(host === 1 ? [] : [`-join=${this.gossip(1)}`]),
      ]
      started.push(...batch.map(host => this.launch(kind, `n${host}`, host, flags(host)).process))
      await Promise.all(batch.map(host => this.client(host)))
    }
    return started
  }

  /**
   * Returns the RPC connection to an agent, and keeps it for later calls. Waits until the agent
   * answers.
   */
  async client(host: number): Promise<RpcClient> {
    const known = this.#clients.get(host)
    if (known !== undefined) return known
    const client = await eventually(
      () => connectRpc({ ip: this.ip(host), port: this.ports.rpc }, { timeoutMs: 2_000 }),
      () => true,
    )
    this.#clients.set(host, client)
    return client
  }

  /** Closes the connection to one agent, or to all. */
  hangUp(host?: number): void {
    for (const [connected, client] of this.#clients) {
      if (host !== undefined && connected !== host) continue
      client.close()
      this.#clients.delete(connected)
    }
  }

  /** Makes an agent join host 1, and resolves once it has joined. */
  async join(host: number): Promise<void> {
    await (await this.client(host)).join([this.gossip(1)])
  }

  async countsOf(host: number): Promise<Counts> {
    const { serf = {} } = await (await this.client(host)).stats()
    const [all = Number.NaN, failed = Number.NaN, left = Number.NaN] = [
      'members',
      'failed',
      'left',
    ].map(key => Number(serf[key]))
    return { alive: all - failed - left, failed, left }
  }

  /**
   * Waits until every connected agent sees `size` alive members. Gossip can miss a member, and the next
   * push/pull may be minutes away, so an agent that is still missing a member after a while joins
   * again.
   */
  async untilWhole(size: number): Promise<void> {
    for (let i = 1; ; i++) {
      const found = eventually(
        () => this.#lacking(size),
        lacking => lacking.length === 0,
        250,
        WHOLE_MS / WHOLE_TRIES,
      )
      if (i === WHOLE_TRIES) {
        await found
        return
      }
      const lacking = await found.catch(() => this.#lacking(size))
      if (lacking.length === 0) return
      for (const host of lacking) await this.join(host)
    }
  }

  override async [Symbol.asyncDispose](): Promise<void> {
    this.hangUp()
    await super[Symbol.asyncDispose]()
  }

  /** The hosts that do not see `size` members alive. */
  async #lacking(size: number): Promise<number[]> {
    const hosts = [...this.#clients.keys()]
    const counts = await Promise.all(hosts.map(host => this.countsOf(host)))
    return hosts.filter((_, index) => counts[index]?.alive !== size)
  }
}
