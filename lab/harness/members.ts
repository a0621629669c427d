/** A cluster of real Muster and Serf agents on loopback addresses. */
import { execFile } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { formatAddress } from '../../src/base/index.ts'
import { rpcSocketOf } from '../../src/api/index.ts'
import { connectRpc, type RpcClient } from '../../src/serf/index.ts'
import { freshNet } from './namespaces.ts'
import { MUSTER, programPath } from './programs.ts'
import { TestProcess } from './test-process.ts'
import { eventually } from './wait.ts'

const run = promisify(execFile)
const GOSSIP_PORT = 7946
const RPC_PORT = 7373
/** The number of agents that start at the same time. More would need too much processor time. */
const BATCH = 10
const WHOLE_MS = 120_000
const WHOLE_TRIES = 6

export type AgentKind = 'serf' | 'muster'

export interface RingAgent {
  readonly kind: AgentKind
  readonly name: string
  readonly address: string
  readonly rpc: string
  /** The socket of Muster's API. If it is given, the agent need not listen on `rpc`. */
  readonly socket?: string
  readonly process: TestProcess
}

/** The numbers of members that an agent sees as alive, failed and left. */
export interface Counts {
  readonly alive: number
  readonly failed: number
  readonly left: number
}

/**
 * Each agent has an address of its own. All agents and their files are gone when the cluster is
 * disposed of.
 */
export class Ring implements AsyncDisposable {
  readonly directory = mkdtempSync(join(tmpdir(), 'ring-'))
  readonly agents = new Map<string, RingAgent>()
  readonly #net = freshNet()
  readonly #flags: readonly string[]
  readonly #node: string
  readonly #parts: TestProcess[] = []
  readonly #clients = new Map<number, RpcClient>()

  /**
   * @param flags for each agent
   * @param node the Node that runs Muster's agents
   */
  constructor(flags: readonly string[] = [], node = process.execPath) {
    this.#flags = flags
    this.#node = node
  }

  ip(host: number): string {
    return `${this.#net}.${host}`
  }

  addressOf(host: number): string {
    return `${this.ip(host)}:${GOSSIP_PORT}`
  }

  /**
   * Starts an agent without waiting for it. @param given flags. For Serf, `joiningPatiently`
   * replaces `-join=…`
   */
  launch(kind: AgentKind, name: string, host: number, given: readonly string[] = []): RingAgent {
    const rpc = `${this.ip(host)}:${RPC_PORT}`
    const program = kind === 'serf' ? [programPath('serf')] : [this.#node, MUSTER]
    const own = ['agent', `-node=${name}`, `-bind=${this.addressOf(host)}`, `-rpc-addr=${rpc}`]
    const flags = [...this.#flags, ...(kind === 'serf' ? joiningPatiently(given) : given)]
    const files = join(this.directory, `${name}.${host}`)
    const env = { MUSTER_STATE_DIR: `${files}/s`, MUSTER_RUN_DIR: `${files}/r` }
    const started = this.run([...program, ...own, ...flags], env)
    const agent = { kind, name, rpc, address: this.addressOf(host), process: started }
    this.agents.set(name, agent)
    return agent
  }

  /** Starts an agent, and waits until it answers. */
  async start(
    kind: AgentKind,
    name: string,
    host: number,
    given: readonly string[] = [],
  ): Promise<RingAgent> {
    const agent = this.launch(kind, name, host, given)
    await eventually(
      () => members(agent),
      list => list.length > 0,
    )
    return agent
  }

  /** Starts agents `n1`, `n2` … that join host 1, and waits until they answer. */
  async startAll(kind: AgentKind, hosts: readonly number[]): Promise<TestProcess[]> {
    const started: TestProcess[] = []
    // The first host starts alone, so that the others find it.
    for (let i = 0, size = 1; i < hosts.length; i += size, size = BATCH) {
      const batch = hosts.slice(i, i + size)
      const flags = (host: number) => [
        '-tag=role=backend',
        ...(host === 1 ? [] : [`-join=${this.addressOf(1)}`]),
      ]
      started.push(...batch.map(host => this.launch(kind, `n${host}`, host, flags(host)).process))
      await Promise.all(batch.map(host => this.client(host)))
    }
    return started
  }

  /** Starts any other program, which ends with the cluster. */
  run(command: readonly string[], env: Record<string, string> = {}): TestProcess {
    const started = new TestProcess(command, env)
    this.#parts.push(started)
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
      () => connectRpc({ ip: this.ip(host), port: RPC_PORT }, { timeoutMs: 2_000 }),
      () => true,
    )
    this.#clients.set(host, client)
    return client
  }

  /** Closes the connection to one agent, or to all. */
  hangUp(host?: number): void {
    for (const [one, client] of this.#clients) {
      if (host !== undefined && one !== host) continue
      client.close()
      this.#clients.delete(one)
    }
  }

  /** Makes an agent join host 1. Resolves when it has. */
  async join(host: number): Promise<void> {
    await (await this.client(host)).join([this.addressOf(1)])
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
   * Waits until all agents with a connection see `size` members alive. Gossip may miss a member,
   * and the next push/pull may be minutes away. So an agent that still misses a member after a
   * while joins again.
   */
  async untilWhole(size: number): Promise<void> {
    for (let i = 1; ; i++) {
      const found = eventually(
        () => this.#lacking(size),
        lacking => lacking.length === 0,
        250,
        WHOLE_MS / WHOLE_TRIES,
      )
      if (i === WHOLE_TRIES) return void (await found)
      const lacking = await found.catch(() => this.#lacking(size))
      if (lacking.length === 0) return
      for (const host of lacking) await this.join(host)
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.hangUp()
    await Promise.all(this.#parts.map(one => one.end('SIGKILL')))
    rmSync(this.directory, { recursive: true, force: true })
  }

  /** The hosts that do not see `size` members alive. */
  async #lacking(size: number): Promise<number[]> {
    const hosts = [...this.#clients.keys()]
    const counts = await Promise.all(hosts.map(host => this.countsOf(host)))
    return hosts.filter((_, index) => counts[index]?.alive !== size)
  }
}

/**
 * Replaces `-join=…` by `-retry-join=…`. With `-join`, a Serf agent ends if the first answer is
 * late. In the quick profile the limit is one second, and a busy machine needs longer.
 */
function joiningPatiently(flags: readonly string[]): string[] {
  return flags.flatMap(flag =>
    flag.startsWith('-join=') ? [flag.replace('-join=', '-retry-join='), '-retry-interval=1s'] : [flag],
  )
}

/** One row of `members`. */
export interface MemberRow {
  readonly name: string
  readonly addr: string
  readonly status: string
  readonly tags: Readonly<Record<string, string>>
}

/**
 * The members that an agent knows, sorted by name.
 * @param by the command that asks the agent. Without it, this process asks over RPC, which takes
 * much less processor time
 */
export async function members(agent: RingAgent, by?: AgentKind): Promise<MemberRow[]> {
  const rows = by === undefined ? await askForMembers(agent) : await runMembers(agent, by)
  return rows
    .map(({ name, addr, status, tags }) => ({ name, addr, status, tags }))
    .sort((a, b) => (a.name < b.name ? -1 : 1))
}

async function askForMembers({ rpc, socket }: RingAgent): Promise<MemberRow[]> {
  const [ip, port] = rpc.split(':') as [string, string]
  const target = socket === undefined ? { ip, port: Number(port) } : rpcSocketOf(socket)
  const client = await connectRpc(target, { timeoutMs: 10_000 })
  try {
    return (await client.members()).map(member => ({ ...member, addr: formatAddress(member) }))
  } finally {
    client.close()
  }
}

async function runMembers({ rpc }: RingAgent, by: AgentKind): Promise<MemberRow[]> {
  const ask = ['members', '-format=json', `-rpc-addr=${rpc}`]
  const [command, ...argv] =
    by === 'serf' ? [programPath('serf'), ...ask] : [process.execPath, MUSTER, ...ask]
  const { stdout } = await run(command as string, argv, { timeout: 60_000 })
  return (JSON.parse(stdout) as { members: MemberRow[] | null }).members ?? []
}

/** Runs a Serf command against an agent. @returns what it printed */
export async function serf(agent: RingAgent, ...argv: string[]): Promise<string> {
  if (agent.socket !== undefined) {
    const env = { ...process.env, MUSTER_API_SOCKET: agent.socket }
    return (await run(process.execPath, [MUSTER, 'serf', ...argv], { env, timeout: 60_000 })).stdout
  }
  const [command, ...rest] = argv
  const { stdout } = await run(
    programPath('serf'),
    [command as string, `-rpc-addr=${agent.rpc}`, ...rest],
    {
      timeout: 60_000,
    },
  )
  return stdout
}
