/**
 * Serves Serf's RPC protocol. Muster's commands connect through a Unix socket. The `serf` command
 * connects to a TCP port, which is only open if `cluster.rpc` is set.
 */
import { toRpcSocketPath } from '../../cluster/api/index.ts'
import {
  type Clock,
  componentLog,
  formatAddress,
  type Log,
  messageOf,
  type Scope,
} from '../../base/tools/index.ts'
import type { RaisedAlert } from '../../operator/diagnostics/index.ts'
import { parseHandler } from '../../gossip/handlers/index.ts'
import type { EventLog } from '../../base/event-log/index.ts'
import {
  coalesceEvents,
  type RpcBackend,
  type RpcLogSource,
  type Serf,
  startRpcServer,
} from '../../gossip/serf/index.ts'
import type { AgentConfig } from '../../config/index.ts'
import type { NodeTags } from '../../host/announce/index.ts'
import { readRuntimeInfo } from './drivers/runtime-facts.ts'

/** The agent's log. `lines` provides the output of `serf monitor`. */
export type AgentLog = Log & { readonly lines?: RpcLogSource }

interface RpcDeps {
  readonly clock: Clock
  readonly log: AgentLog
  readonly serf: Serf
  readonly eventLog: Pick<EventLog, 'append'>
  readonly tags: Pick<NodeTags, 'set'>
  readonly agent: { leave(): Promise<void>; stopAfterLeave(): Promise<void> }
}

/** Starts serving Serf's RPC protocol on a Unix socket, and also on TCP if `cluster.rpc` is set. */
export async function startRpc(
  config: AgentConfig,
  deps: RpcDeps,
  scope: Scope,
  signal?: AbortSignal,
): Promise<void> {
  const { rpc: bind, rpc_auth: authKey } = config.cluster
  const log = componentLog(deps.log, 'rpc')
  const serverDeps = { clock: deps.clock, log, backend: createRpcBackend(config, deps) }
  scope.use(await startRpcServer({ bind: toRpcSocketPath(config.api.socket) }, serverDeps, signal))
  if (bind !== false) scope.use(await startRpcServer({ bind, authKey }, serverDeps, signal))
}

/**
 * Returns an alert if the RPC server listens on TCP without an authentication key, because any local
 * user can then use it.
 */
export function rpcAlerts({ cluster: { rpc, rpc_auth } }: AgentConfig): RaisedAlert[] {
  return rpc === false || rpc_auth ? [] : [{ code: 'rpc-open', address: formatAddress(rpc) }]
}

/**
 * The user name that the event log records for RPC commands, because Serf's RPC protocol doesn't
 * identify the user.
 */
const ACTOR = 'over RPC'

/**
 * Returns the implementation of Serf's RPC commands. Every command that changes something is recorded
 * in the event log, but without event payloads or encryption keys, because those may be secret.
 */
export function createRpcBackend(
  { node, event_handlers }: Pick<AgentConfig, 'node' | 'event_handlers'>,
  deps: RpcDeps,
): RpcBackend {
  const { serf, clock, eventLog, tags, agent } = deps
  const runAndRecord = async <T>(
    command: string,
    run: () => Promise<T>,
    outcomeOf: (result: T) => string = () => 'done',
  ) => {
    const startedMs = clock.nowMs()
    const record = (outcome: string) => {
      const tookMs = Math.round(clock.nowMs() - startedMs)
      eventLog.append({ kind: 'command', actor: ACTOR, command, outcome, tookMs })
    }
    try {
      const result = await run()
      record(outcomeOf(result))
      return result
    } catch (failure) {
      record(`failed: ${messageOf(failure)}`)
      throw failure
    }
  }
  return {
    members: () => serf.members(),
    join: (addresses, options) =>
      runAndRecord(
        `join ${addresses.join(' ')}`,
        () => serf.join([...addresses], options),
        ({ contacted }) => `contacted ${contacted} of ${addresses.length}`,
      ),
    leave: () => runAndRecord('leave', () => agent.leave()),
    afterLeave: () => void agent.stopAfterLeave(), // as Serf's agent does
    forceLeave: (name, prune) =>
      runAndRecord(`force-leave ${prune ? '-prune ' : ''}${name}`, () => serf.forceLeave(name, prune)),
    userEvent: (name, payload, coalesce) =>
      runAndRecord(`event ${name}`, () => serf.sendUserEvent(name, payload, coalesce)),
    tags: () => serf.tags(),
    setTags: next => {
      const pairs = Object.entries(next).map(([key, value]) => `${key}=${value}`)
      return runAndRecord(['tags', ...pairs].join(' '), () => tags.set(next))
    },
    query: params => serf.query(params),
    coordinate: name => serf.coordinate(name),
    keys: (operation, key) => {
      if (operation === 'list') return serf.runKeyOperation(operation, key)
      return runAndRecord(
        `keys -${operation}`,
        () => serf.runKeyOperation(operation, key),
        ({ error }) => (error === '' ? 'done' : `failed: ${error}`),
      )
    },
    logs: deps.log.lines,
    onEvent(listener) {
      const coalesced = coalesceEvents(listener, clock)
      const stop = serf.onEvent(coalesced)
      return () => {
        stop()
        coalesced.flush()
      }
    },
    stats: () => ({
      agent: { name: node.name },
      runtime: readRuntimeInfo(),
      serf: serf.stats(),
      tags: serf.tags(),
      event_handlers: scriptsByFilter(event_handlers),
    }),
  }
}

/**
 * Returns the event handlers in the format of `serf info`, which maps each `KIND:NAME` filter to its
 * script.
 */
function scriptsByFilter(handlers: readonly string[]): Record<string, string> {
  const scripts: Record<string, string> = {}
  for (const { filters, script } of handlers.map(parseHandler))
    for (const { kind, name } of filters) scripts[`${kind}:${name}`] = script
  return scripts
}
