/** Queries Muster agents and Serf agents through Serf's RPC protocol and command line. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { formatAddress } from '../../src/base/tools/index.ts'
import { toRpcSocketPath } from '../../src/cluster/api/index.ts'
import { connectRpc } from '../../src/gossip/serf/index.ts'
import { MUSTER, programPath } from './programs.ts'
import { TestProcess } from './test-process.ts'

const run = promisify(execFile)

export type AgentKind = 'serf' | 'muster'

/** A Muster or Serf agent that a tier has started. */
export interface ClusterAgent {
  readonly kind: AgentKind
  readonly name: string
  readonly address: string
  readonly rpc: string
  /** The socket of Muster's API. If this is set, the agent doesn't need to listen on `rpc`. */
  readonly socket?: string
  readonly process: TestProcess
}

/** One row of `members`. */
export interface MemberRow {
  readonly name: string
  readonly addr: string
  readonly status: string
  readonly tags: Readonly<Record<string, string>>
}

/**
 * Returns the members that an agent knows about, sorted by name.
 * @param by The program whose `members` command should query the agent. By default, the test process
 *   queries it over RPC, which takes much less CPU time.
 */
export async function members(agent: ClusterAgent, by?: AgentKind): Promise<MemberRow[]> {
  const rows = by === undefined ? await askForMembers(agent) : await runMembers(agent, by)
  return rows
    .map(({ name, addr, status, tags }) => ({ name, addr, status, tags }))
    .sort((a, b) => (a.name < b.name ? -1 : 1))
}

async function askForMembers({ rpc, socket }: ClusterAgent): Promise<MemberRow[]> {
  const [ip, port] = rpc.split(':') as [string, string]
  const target = socket === undefined ? { ip, port: Number(port) } : toRpcSocketPath(socket)
  const client = await connectRpc(target, { timeoutMs: 10_000 })
  try {
    return (await client.members()).map(member => ({ ...member, addr: formatAddress(member) }))
  } finally {
    client.close()
  }
}

async function runMembers({ rpc }: ClusterAgent, by: AgentKind): Promise<MemberRow[]> {
  const ask = ['members', '-format=json', `-rpc-addr=${rpc}`]
  const [command, ...argv] =
    by === 'serf' ? [programPath('serf'), ...ask] : [process.execPath, MUSTER, ...ask]
  const { stdout } = await run(command as string, argv, { timeout: 60_000 })
  return (JSON.parse(stdout) as { members: MemberRow[] | null }).members ?? []
}

/** Runs the real `serf` command against an agent that serves RPC over TCP, and returns its output. */
export async function serf(agent: ClusterAgent, ...argv: string[]): Promise<string> {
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
