/** Takes this host out of its cluster for good. It runs as root, and deletes no data. */
import { existsSync, readdirSync } from 'node:fs'
import { parseDocument } from 'yaml'
import { poll, readTextFile, readUnitState, run, writeFileAtomic } from '../../../base/tools/index.ts'
import { AgentUnreachableError, apiRequest, toRpcSocketPath } from '../../../cluster/api/index.ts'
import { connectRpc } from '../../../gossip/serf/index.ts'
import { CONFIG_FILE } from '../../../init/index.ts'
import { removeRecursively } from './disk.ts'
import { removeTunnel } from './network.ts'

const RPC_TIMEOUT_MS = 10_000
/** The files in the state directory that hold keys, or that describe the cluster. */
const CLUSTER_FILES =
  /^(keyring-|cluster-key-ids|last-good-files|dashboard-keys|certificates$|haproxy\.cfg|shared-state|serf\.snapshot|firewall\.json)/

/** Stops and disables the agent, and deletes its keys. A later deploy can set the host up again. */
export async function retireAgent(
  socket: string,
  stateDir: string,
  signal: AbortSignal,
): Promise<void> {
  if ((await readUnitState('muster')) === undefined) {
    using client = await connectRpc(toRpcSocketPath(socket), { timeoutMs: RPC_TIMEOUT_MS })
    await client.leave()
  } else await run(['systemctl', 'disable', '--now', 'muster'])
  const hasExited = () =>
    apiRequest(socket, 'GET /v1/version').then(
      () => false,
      failure => failure instanceof AgentUnreachableError,
    )
  await poll(hasExited, { pauseMs: 200, signal })
  signal.throwIfAborted()
  if (existsSync(CONFIG_FILE)) {
    const file = parseDocument(readTextFile(CONFIG_FILE))
    for (const key of file.has('cluster') ? ['encrypt', 'balancer_key'] : [])
      file.deleteIn(['cluster', key])
    await writeFileAtomic(`${CONFIG_FILE}.old`, file.toString({ lineWidth: 0 }), 0o600)
  }
  const files = readdirSync(stateDir).filter(name => CLUSTER_FILES.test(name))
  await removeRecursively(CONFIG_FILE, ...files.map(name => `${stateDir}/${name}`))
  await removeTunnel()
}

/** Removes members that have left or failed from the member list. */
export async function forgetMembers(socket: string, nodes: readonly string[]): Promise<void> {
  using client = await connectRpc(toRpcSocketPath(socket), { timeoutMs: RPC_TIMEOUT_MS })
  for (const { name } of await client.members())
    if (nodes.includes(name)) await client.forceLeave(name, true)
}
