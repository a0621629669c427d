import { apiRequest, toRpcSocketPath } from '../../cluster/api/index.ts'
import { parseHostPort, UsageError } from '../../base/tools/index.ts'
import { connectRpc, type RpcClient } from '../../gossip/serf/index.ts'
import { type ApiOptions, resolveSocketPath } from '../options/api-options.ts'
import { waitForAgent } from './wait-for-agent.ts'

/** The options of the commands that use Serf's RPC. */
export interface RpcOptions extends ApiOptions {
  readonly rpcAddr?: string
  readonly rpcAuth?: string
}

const CONNECT_MS_MAX = 10_000

/**
 * Opens an RPC connection to the agent's unix socket, and passes it to `use`. TCP is only used if
 * `--rpc-addr` or SERF_RPC_ADDR requests it, because any local user could be listening on a TCP port.
 */
export async function withRpc<T>(options: RpcOptions, use: (rpc: RpcClient) => Promise<T>): Promise<T> {
  const variable = options.socket === undefined ? process.env['SERF_RPC_ADDR'] || undefined : undefined
  const address = options.rpcAddr ?? variable
  using client = await (address === undefined ? connectSocket(options) : connectTcp(address, options))
  return await use(client)
}

async function connectSocket(options: RpcOptions): Promise<RpcClient> {
  const socket = resolveSocketPath(options)
  // If the agent is unreachable, make an HTTP API request only so that it throws. Its error tells the
  // user whether the agent is down or they lack permission to use the socket.
  if (!(await waitForAgent(options))) await apiRequest(socket, 'GET /v1/version')
  return await connectRpc(toRpcSocketPath(socket), { timeoutMs: CONNECT_MS_MAX })
}

function connectTcp(text: string, { rpcAuth }: RpcOptions): Promise<RpcClient> {
  const address = parseHostPort(text, 7373)
  if (address === undefined)
    throw new UsageError(`--rpc-addr: "${text}" is not an address such as 127.0.0.1:7373`)
  const authKey = rpcAuth ?? process.env['SERF_RPC_AUTH'] ?? ''
  const target = { ip: address.host, port: address.port } // `ip` can also be a host name
  return connectRpc(target, { timeoutMs: CONNECT_MS_MAX, authKey })
}
