import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import {
  type Clock,
  componentLog,
  formatAddress,
  type Log,
  Quota,
  type Scope,
  VERSION,
} from '../../base/tools/index.ts'
import { withoutInternalTags } from '../../cluster/tags/index.ts'
import { reasonFields, toSentence } from '../../operator/diagnostics/index.ts'
import {
  type AgentEntry,
  type EventLog,
  type MemberEntry,
  openEventLog,
  type PoolServer,
  type ReceiptChange,
  type RecordedMember,
  type RecordedReceipt,
} from '../../base/event-log/index.ts'
import type { DetectionChange, Reason } from '../../balancer/pool/index.ts'
import type { BalancerStatus, CheckChange, ServerStatus } from '../../balancer/haproxy/index.ts'
import { type Serf, isMemberEvent, type SerfEvent, type SerfMember } from '../../gossip/serf/index.ts'
import type { ServiceStatus, Supervisor } from '../../host/supervisor/index.ts'

interface WriterDeps {
  readonly clock: Clock
  readonly log: Log
  readonly pid: number
}

/** A change to a server, with its reason as a code. */
type Change = Omit<ReceiptChange, 'reason' | 'why'> & { readonly reason: Reason }
/** A server that is currently in HAProxy, in the event log's format. */
type CurrentServer = Omit<PoolServer, 'since' | 'reason'> & { readonly reason: Reason }

/**
 * How many records a restarting service may write per hour. `Quota` counts bytes, so each record is
 * charged as one byte. Without this limit, a crash loop would use up the space that all services share
 * in the event log.
 */
const RESTART_RECORDS = { bytes: 100, perMs: 3_600_000 }

/** Opens the event log in the state directory. The scope closes it. */
export async function startEventLogWriter(
  config: { readonly state_dir: string; readonly event_log: { readonly max_bytes: number } },
  deps: WriterDeps,
  scope: Scope,
): Promise<EventLogWriter> {
  const log = componentLog(deps.log, 'event-log')
  const settings = {
    directory: join(config.state_dir, 'event-log'),
    maxBytes: config.event_log.max_bytes,
  }
  const eventLog = await openEventLog(settings, { ...deps, log })
  const writer = new EventLogWriter(eventLog, deps)
  scope.defer(() => writer.end())
  return writer
}

/**
 * Writes other modules' events to the event log. No method throws, and only `end` waits for the disk.
 */
export class EventLogWriter {
  readonly eventLog: EventLog
  readonly #clock: Clock
  readonly #pid: number
  #node = '' // set by `followMembers`
  readonly #members = new Map<string, RecordedMember>()
  /** The last known state of each service. */
  readonly #services = new Map<string, string>()
  readonly #restartQuota: Quota
  #isClosed = false
  /** The final record that `end` writes, or undefined if the agent's start was never recorded. */
  #endRecord: { readonly event: AgentEntry['event']; readonly reason?: string } | undefined

  constructor(eventLog: EventLog, { clock, pid }: Pick<WriterDeps, 'clock' | 'pid'>) {
    this.eventLog = eventLog
    this.#clock = clock
    this.#pid = pid
    this.#restartQuota = new Quota(clock, RESTART_RECORDS, (service, missing) => {
      const reason = `${service} is restarting too often, so its records are omitted from the event log`
      eventLog.append({ kind: 'agent', event: 'gap', missing, reason })
    })
  }

  /** Records changes that were applied to HAProxy. */
  recordReceipt(
    receipt: Omit<RecordedReceipt, 'changes'> & { readonly changes: readonly Change[] },
  ): void {
    const changes = receipt.changes.map(change => ({ ...change, ...reasonFields(change.reason) }))
    this.eventLog.append({ kind: 'receipt', ...receipt, changes })
  }

  /** Records that HAProxy's health checks took a server out of rotation or put it back. */
  recordHealthChange(check: CheckChange): void {
    this.eventLog.append({ kind: 'check', ...check, ...reasonFields(check.reason) })
  }

  recordOutlierChange(change: DetectionChange): void {
    const { isActing, detector, pool, server } = change
    // When outlier detection stops acting on a server, don't record that the server recovered, because
    // it may instead have gone down or disappeared.
    const what = isActing ? toSentence(change) : `no longer in effect: ${toSentence(change)}`
    this.eventLog.append({ kind: 'outlier', detector, what, pool, server, why: { ...change } })
  }

  /**
   * Records that the agent started and joined the cluster, and then records every change to a member.
   */
  followMembers(serf: Serf, scope: Scope): void {
    this.#node = serf.local().name
    const isEndMissing = this.eventLog.lastAgentEvent?.event === 'started'
    const reason = 'the previous agent was killed, or the host went down'
    this.#recordAgentEvent({ event: 'started', ...(isEndMissing ? { reason } : {}) })
    // This default only applies if startup fails, because `setFinalEvent` replaces it in a normal
    // shutdown.
    this.#endRecord = { event: 'stopped', reason: 'startup failed or was aborted' }
    for (const member of serf.members())
      if (member.name === this.#node) this.#recordMember('join', member)
      else this.#members.set(member.name, toRecordedMember(member))
    scope.defer(serf.onEvent(event => this.#recordMemberEvent(event)))
  }

  followServices(supervisor: Supervisor, scope: Scope): void {
    for (const service of supervisor.services()) this.#recordService(service)
    scope.defer(supervisor.onChange(status => this.#recordService(status)))
  }

  /**
   * Records the changes to HAProxy's servers that happened while no agent was running. If the event log
   * is new, records all servers. Call this before the first `recordReceipt`.
   */
  recordMissedChanges({ pools }: Pick<BalancerStatus, 'pools'>): void {
    const current = pools.flatMap(({ name, servers }) =>
      servers.map(server => toCurrentServer(name, server)),
    )
    const changes = diffServers(this.eventLog.pools(), current)
    if (changes.length === 0) return
    this.recordReceipt({
      id: `found-${Math.floor(this.#clock.wallMs()).toString(36)}`,
      actor: 'muster',
      causes: [{ what: 'found when the agent started' }],
      method: 'file',
      reasons: [],
      commands: [],
      tookMs: 0,
      changes,
    })
  }

  /** Sets the event that `end` records as the agent's final entry. */
  setFinalEvent(event: 'stopped' | 'handed over'): void {
    this.#endRecord = { event }
  }

  /** Writes the last record and closes the event log. Can be called twice. */
  async end(): Promise<void> {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#restartQuota.reportRefusedWrites()
    if (this.#endRecord !== undefined) this.#recordAgentEvent(this.#endRecord)
    await this.eventLog.close()
  }

  #recordAgentEvent(entry: Pick<AgentEntry, 'event' | 'reason'>): void {
    this.eventLog.append({
      kind: 'agent',
      node: this.#node,
      version: VERSION,
      pid: this.#pid,
      ...entry,
    })
  }

  #recordMemberEvent(event: SerfEvent): void {
    if (!isMemberEvent(event)) return
    const change = event.kind.slice('member-'.length) as MemberEntry['event']
    for (const member of event.members) this.#recordMember(change, member)
  }

  #recordMember(event: MemberEntry['event'], member: SerfMember): void {
    const before = this.#members.get(member.name) ?? null
    const after = toRecordedMember(member)
    // Skip updates that only affect tags that the event log omits. Changes to replica counts have their
    // own `scale` records.
    if (event === 'update' && isDeepStrictEqual(before, after)) return
    if (event === 'reap') this.#members.delete(member.name)
    else this.#members.set(member.name, after)
    this.eventLog.append({
      kind: 'member',
      event,
      member: member.name,
      before,
      after,
      seenBy: this.#node,
    })
  }

  #recordService({ key, name, state, pid, reason, adopted, recentRestarts }: ServiceStatus): void {
    const before = this.#services.get(key) ?? null
    if (before === state) return
    this.#services.set(key, state)
    const isRestart = recentRestarts > 0 && ['backoff', 'starting', 'ready'].includes(state)
    if (isRestart && !this.#restartQuota.tryConsume(name, 1)) return
    const isNewlyAdopted = adopted && before === null
    const why = reason ?? (isNewlyAdopted ? ({ code: 'service-adopted' } as const) : undefined)
    const reasons = why && reasonFields(why)
    this.eventLog.append({ kind: 'service', service: name, before, after: state, pid, ...reasons })
  }
}

function toRecordedMember({ ip, port, status, tags }: SerfMember): RecordedMember {
  return { address: formatAddress({ ip, port }), status, tags: withoutInternalTags(tags) }
}

function diffServers(recorded: readonly PoolServer[], current: readonly CurrentServer[]): Change[] {
  const keyOf = ({ pool, address }: Pick<PoolServer, 'pool' | 'address'>) => `${pool}\0${address}`
  const recordedByKey = new Map(recorded.map(server => [keyOf(server), server]))
  const currentKeys = new Set(current.map(keyOf))
  const missing = recorded.filter(server => !currentKeys.has(keyOf(server)))
  const removals = missing.map(({ pool, server, address, state, weight }): Change => {
    return {
      pool,
      server,
      address,
      before: { state, weight },
      after: null,
      reason: { code: 'vanished' },
    }
  })
  const changes = current.flatMap(({ pool, server, address, state, weight, reason }): Change[] => {
    const old = recordedByKey.get(keyOf({ pool, address }))
    const isSameWeight = old?.weight === weight || state === 'drain' // a drain hides the real weight
    if (old?.state === state && isSameWeight && old.server === server) return []
    const before = old === undefined ? null : { state: old.state, weight: old.weight }
    return [{ pool, server, address, before, after: { state, weight }, reason }]
  })
  return [...removals, ...changes]
}

/**
 * Converts a server's status for the event log. The state `down` is recorded as `ready`, because failed
 * health checks are logged in separate records.
 */
function toCurrentServer(
  pool: string,
  { name, ip, port, state, weight, reason }: ServerStatus,
): CurrentServer {
  const address = formatAddress({ ip, port })
  return { pool, server: name, address, weight, reason, state: state === 'down' ? 'ready' : state }
}
