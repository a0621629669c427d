import { apiRequest, rpcSocketOf } from '../../cluster/api/index.ts'
import { parseHostPort } from '../../base/tools/index.ts'
import { connectRpc, type RpcClient } from '../../gossip/serf/index.ts'
import { type ApiOptions, socketOf } from '../options/api-options.ts'
import { UsageError } from '../output/usage-error.ts'
import { waitForAgent } from './wait-for-agent.ts'
import { option } from '../options/command-spec.ts'
import { formatOf, parseFormat, printJson } from '../output/output.ts'
import { type Printer, printerFor } from '../output/printer.ts'

/** The option `--format`, Serf's name for `-o`. A command has it only if Serf's command has it, too. */
export const FORMAT_OPTION = option(
  '--format <FORMAT>',
  "the same as -o; Serf's name for it",
).argParser(parseFormat)

/** The options of the commands that use Serf's RPC. */
export interface RpcOptions extends ApiOptions {
  readonly rpcAddr?: string
  readonly rpcAuth?: string
}

const CONNECT_MS_MAX = 10_000

/**
 * Connects to the agent's unix socket, and calls `use`. Uses TCP only if `--rpc-addr` or SERF_RPC_ADDR
 * asks for it, because any local user can listen on a port.
 */
export async function withRpc<T>(options: RpcOptions, use: (rpc: RpcClient) => Promise<T>): Promise<T> {
  const variable = options.socket === undefined ? process.env['SERF_RPC_ADDR'] || undefined : undefined
  const address = options.rpcAddr ?? variable
  using client = await (address === undefined ? connectSocket(options) : connectTcp(address, options))
  return await use(client)
}

/**
 * Runs a command that Serf has, too: connects to the agent's RPC, and calls `work`.
 * @param work prints the text output, and returns the object to print with `-o json`
 */
export async function runOverRpc(
  options: RpcOptions,
  work: (client: RpcClient, printer: Printer) => Promise<object>,
): Promise<void> {
  const document = await withRpc(options, client => work(client, printerFor(options)))
  if (formatOf(options) === 'json') printJson(document)
}

/** Returns the name that the agent has in the ring. */
export async function agentName(client: RpcClient): Promise<string> {
  return (await client.stats())['agent']?.['name'] ?? ''
}

async function connectSocket(options: RpcOptions): Promise<RpcClient> {
  const socket = socketOf(options)
  // The API's error says whether the agent is missing, or this user may not ask it.
  if (!(await waitForAgent(options))) await apiRequest(socket, 'GET /v1/version')
  return await connectRpc(rpcSocketOf(socket), { timeoutMs: CONNECT_MS_MAX })
}

function connectTcp(text: string, { rpcAuth }: RpcOptions): Promise<RpcClient> {
  const address = parseHostPort(text, 7373)
  if (address === undefined)
    throw new UsageError(`--rpc-addr: "${text}" is not an address; write 127.0.0.1:7373`)
  const authKey = rpcAuth ?? process.env['SERF_RPC_AUTH'] ?? ''
  const target = { ip: address.host, port: address.port } // `ip` can also be a host name
  return connectRpc(target, { timeoutMs: CONNECT_MS_MAX, authKey })
}
