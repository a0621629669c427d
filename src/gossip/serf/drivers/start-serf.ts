import { type Deps, isPlausibleTime, Scope } from '../../../base/tools/index.ts'
import { PROFILES, startMemberlist } from '../../memberlist/index.ts'
import { SerfCore } from '../core/core.ts'
import { Snapshot } from '../snapshot/snapshot.ts'
import { encodeTags } from '../tags.ts'
import { repairKeyringFile } from '../keys/drivers/keyring-file.ts'
import { Serf } from './serf.ts'
import { SERF_DEFAULTS, type SerfConfig } from './serf-config.ts'
import { SnapshotFile } from '../snapshot/drivers/snapshot-file.ts'

/**
 * Starts a Serf agent without an RPC server. The agent then tries in the background to rejoin the peers
 * in its snapshot file.
 * @throws TagsTooLargeError if the tags are too large, or memberlist's StartError if the agent can't
 *   listen on its address
 */
export async function startSerf(options: SerfConfig, deps: Deps, signal?: AbortSignal): Promise<Serf> {
  const config = { ...SERF_DEFAULTS, ...options }
  const { name, bind, advertise, profile, keyring, compress, protocol, snapshotPath } = config
  const meta = encodeTags(config.tags)
  await using scope = new Scope()
  const snapshot = new Snapshot(config.rejoinAfterLeave)
  const snapshotFile =
    snapshotPath === undefined ? undefined : new SnapshotFile(snapshotPath, snapshot, deps)
  await snapshotFile?.open()
  scope.defer(async () => snapshotFile?.close())
  const otherNodes = [...snapshot.nodes].filter(([node]) => node !== name)
  const peers = otherNodes.map(([node, address]) => `${node}/${address}`)
  const wallMs = () => deps.clock.wallMs()
  const reset = config.resetsSnapshot
    ? snapshot.recordReset()
    : snapshot.recordClockReset(ltime => !isPlausibleTime(ltime, wallMs()))
  snapshotFile?.append(reset)
  if (reset !== '') await snapshotFile?.flush(true)
  const { retransmitMult, gossipIntervalMs } = PROFILES[profile]
  const pruneDelayMs = config.broadcastTimeoutMs + config.leavePropagateDelayMs
  const core = new SerfCore(
    { ...config, retransmitMult, gossipIntervalMs, pruneDelayMs, wallMs, restored: snapshot.clocks },
    deps.random,
    deps.clock.nowMs(),
  )
  if (keyring !== undefined && config.keyringPath !== undefined)
    await repairKeyringFile(config.keyringPath, keyring, deps.log)
  const serf = new Serf(config, deps, core, snapshotFile)
  // memberlist's minimum, maximum and current protocol version, followed by the same three for Serf.
  const versions = [1, 5, 2, 2, 5, protocol] as const
  const memberlist = await startMemberlist(
    { name, bind, advertise, profile, meta, versions, keyring, compress },
    { ...deps, delegate: serf.memberlistDelegate() },
    signal,
  )
  scope.move() // from here on, `serf` is responsible for closing the snapshot file
  serf.start(memberlist, peers)
  return serf
}
