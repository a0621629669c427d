/**
 * Serves Serf's RPC. Muster's commands use a unix socket. Serf's own commands use a TCP port, which is
 * open only if `cluster.rpc` is set.
 */
import { rpcSocketOf } from '../../cluster/api/index.ts'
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
import { runtimeFacts } from './drivers/runtime-facts.ts'

/** The agent's log. Its `lines` are what Serf's command `monitor` shows. */
export type AgentLog = Log & { readonly lines?: RpcLogSource }

interface RpcDeps {
  readonly clock: Clock
  readonly log: AgentLog
  readonly serf: Serf
  readonly eventLog: Pick<EventLog, 'append'>
  readonly tags: Pick<NodeTags, 'set'>
  readonly agent: { leave(): Promise<void>; stopAfterLeave(): Promise<void> }
}

/** Answers Serf's RPC on a unix socket, and on TCP if `cluster.rpc` asks for it. */
export async function startRpc(
  config: AgentConfig,
  deps: RpcDeps,
  scope: Scope,
  signal?: AbortSignal,
): Promise<void> {
  const { rpc: bind, rpc_auth: authKey } = config.cluster
  const log = componentLog(deps.log, 'rpc')
  const serverDeps = { clock: deps.clock, log, backend: rpcBackend(config, deps) }
  scope.use(await startRpcServer({ bind: rpcSocketOf(config.api.socket) }, serverDeps, signal))
  if (bind !== false) scope.use(await startRpcServer({ bind, authKey }, serverDeps, signal))
}

/**
 * Returns an alert if Serf's RPC listens on TCP without a key, because then every local user can use
 * it.
 */
export function rpcAlerts({ cluster: { rpc, rpc_auth } }: AgentConfig): RaisedAlert[] {
  return rpc === false || rpc_auth ? [] : [{ code: 'rpc-open', address: formatAddress(rpc) }]
}

/** The user name that the event log records for RPC commands. Serf's RPC sends no user name. */
const ACTOR = 'over RPC'

/**
 * Answers the commands of Serf's RPC. The event log records each command that changes
 * something, but neither payloads of events nor encryption keys, because they can be secret.
 */
export function rpcBackend(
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
      runAndRecord(`event ${name}`, () => serf.userEvent(name, payload, coalesce)),
    tags: () => serf.tags(),
    setTags: next => {
      const pairs = Object.entries(next).map(([key, value]) => `${key}=${value}`)
      return runAndRecord(['tags', ...pairs].join(' '), () => tags.set(next))
    },
    query: params => serf.query(params),
    coordinate: name => serf.coordinate(name),
    keys: (operation, key) => {
      if (operation === 'list') return serf.keys(operation, key)
      return runAndRecord(
        `keys -${operation}`,
        () => serf.keys(operation, key),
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
      runtime: runtimeFacts(),
      serf: serf.stats(),
      tags: serf.tags(),
      event_handlers: scriptsByFilter(event_handlers),
    }),
  }
}

/** Returns the event handlers as `serf info` shows them: a script for each `KIND:NAME`. */
function scriptsByFilter(handlers: readonly string[]): Record<string, string> {
  const scripts: Record<string, string> = {}
  for (const { filters, script } of handlers.map(parseHandler))
    for (const { kind, name } of filters) scripts[`${kind}:${name}`] = script
  return scripts
}
