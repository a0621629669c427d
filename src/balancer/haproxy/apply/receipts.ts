import type { Clock } from '../../../base/tools/index.ts'
import type { Reason, Server, TargetState } from '../../pool/index.ts'
import type { Change } from '../plan/change.ts'

/** An event that has led to a pass. The receipt lists it. */
export interface PassCause {
  /** The event, for example `member-update`, `muster apply` or `found changed by somebody else`. */
  readonly what: string
  /** The member that has changed. */
  readonly member?: string
  /** The node that saw the change. */
  readonly seenBy?: string
  /** The setting that has changed, or the application that was deployed. */
  readonly configuration?: string
}

interface StateAndWeight {
  readonly state: TargetState
  readonly weight: number
}

interface ServerChange {
  readonly pool: string
  /** The name of the server's member, such as `web-1`. It is never a slot name, such as `slot1`. */
  readonly server: string
  /** `ip:port`. */
  readonly address: string
  /** Null if the server is new. */
  readonly before: StateAndWeight | null
  /** Null if the server was removed. */
  readonly after: StateAndWeight | null
  readonly reason: Reason
}

/** The actor and the events behind a change, for its receipt. */
export interface Author {
  /** The author of the change: `muster` itself, `operator`, `SIGHUP` or `watch`. */
  readonly actor: string
  readonly causes: readonly PassCause[]
}

/** A record of a change that was made to HAProxy. */
export interface Receipt extends Author {
  /** Unique on one balancer. */
  readonly id: string
  /** `file`: only HAProxy's file has changed. */
  readonly method: 'runtime' | 'reload' | 'file'
  /** Why a reload was necessary. */
  readonly reasons: readonly string[]
  /** The lines that were sent to the socket. The last line may say how many are left out. */
  readonly commands: readonly string[]
  readonly tookMs: number
  readonly changes: readonly ServerChange[]
}

/** The limit of commands in a receipt. A change of many servers has thousands, but a few hundred explain it. */
const COMMANDS_MAX = 500
const CAUSES_MAX = 32

/** Issues receipts. Each receipt lists the causes and the changed servers since the previous receipt. */
export class ReceiptLog {
  readonly #clock: Clock
  readonly #onReceipt: (receipt: Receipt) => void
  /** The state of the servers when the last receipt was issued. */
  #serversBefore: readonly Readonly<Server>[] = []
  /** Causes since the last receipt, or since the last pass that found nothing to do. */
  #newCauses: PassCause[] = []
  /** How many of `#newCauses` were known when the servers' states were last decided. */
  #decidedCount = 0
  /** Causes of changes that wait for a reload. */
  #postponed: readonly PassCause[] = []
  #receiptCount = 0

  constructor(clock: Clock, onReceipt: (receipt: Receipt) => void) {
    this.#clock = clock
    this.#onReceipt = onReceipt
  }

  get causesOfDecision(): readonly PassCause[] {
    return this.#newCauses.slice(0, this.#decidedCount)
  }

  addCauses(causes: readonly PassCause[]): void {
    this.#newCauses.push(...causes.slice(0, CAUSES_MAX - this.#newCauses.length))
  }

  /**
   * Assigns all causes so far to the current decision. Call it when the servers' states have been
   * decided.
   */
  markDecided(): void {
    this.#decidedCount = this.#newCauses.length
  }

  setInitialServers(servers: readonly Readonly<Server>[]): void {
    this.#serversBefore = servers
  }

  /**
   * Drops the causes of the last decision. Call it when that decision was applied, or changed nothing.
   */
  forgetCausesOfDecision(): void {
    this.#newCauses.splice(0, this.#decidedCount)
    this.#decidedCount = 0
  }

  /** Keeps these causes for the receipt of the next reload. */
  postpone(causes: readonly PassCause[]): void {
    this.#postponed = [...new Set([...this.#postponed, ...causes])].slice(0, CAUSES_MAX)
  }

  /** Drops the causes that waited for a reload. Call it when the reload is done, or no longer needed. */
  clearPostponed(): void {
    this.#postponed = []
  }

  /** True if the receipts so far have told the state of all these servers. */
  hasTold({ servers }: Pick<Change, 'servers'>): boolean {
    return changesBetween(this.#serversBefore, servers).length === 0
  }

  /** @param change its `pools` are those that it covers. Default: all */
  issue(
    { actor, causes }: Author,
    { method, reasons = [], commands = [] }: Pick<Receipt, 'method'> & Partial<Receipt>,
    change: Pick<Change, 'servers' | 'removed'> & { readonly pools?: ReadonlySet<string> } = {
      servers: this.#serversBefore,
      removed: [],
    },
    startedAtMs = this.#clock.nowMs(),
  ): Receipt {
    const isCovered = ({ wanted }: Readonly<Server>) => change.pools?.has(wanted.pool) !== false
    const changes = changesBetween(
      this.#serversBefore.filter(isCovered),
      change.servers,
      change.removed,
    )
    const postponed = method === 'reload' ? this.#postponed : []
    // If no server has changed, the causes of the last decision have not led to this receipt.
    const causesOfChanges = changes.length === 0 ? [] : this.causesOfDecision
    const receipt: Receipt = {
      id: `${Math.floor(this.#clock.wallMs()).toString(36)}-${(this.#receiptCount++).toString(36)}`,
      actor,
      causes: [...new Set([...postponed, ...causes, ...causesOfChanges])],
      method,
      reasons,
      commands: shortened(commands),
      tookMs: this.#clock.nowMs() - startedAtMs,
      changes,
    }
    this.#serversBefore = [
      ...this.#serversBefore.filter(server => !isCovered(server)),
      ...change.servers,
    ]
    if (method === 'reload') this.clearPostponed()
    this.forgetCausesOfDecision()
    this.#onReceipt(receipt)
    return receipt
  }
}

function shortened(lines: readonly string[]): readonly string[] {
  if (lines.length <= COMMANDS_MAX) return lines
  return [...lines.slice(0, COMMANDS_MAX), `… and ${lines.length - COMMANDS_MAX} more`]
}

/** Lists new, removed and changed servers. `removed` tells why servers were removed. */
export function changesBetween(
  before: readonly Readonly<Server>[],
  after: readonly Readonly<Server>[],
  removed: readonly Readonly<Server>[] = [],
): ServerChange[] {
  const oldServers = byKey(before)
  const newServers = byKey(after)
  const removedServers = byKey(removed)
  const removals = before
    .filter(({ key }) => !newServers.has(key))
    .map((server): ServerChange => {
      const decision = removedServers.get(server.key)?.decision
      const reason: Reason = decision?.reason ?? { code: 'no-pool' } // its pool was removed
      return { ...namesOf(server), before: stateOf(server), after: null, reason }
    })
  const changes = after.flatMap((server): ServerChange[] => {
    const { weight, decision } = server
    const old = oldServers.get(server.key)
    if (old?.weight === weight && old.decision.targetState === decision.targetState) return []
    const before = old === undefined ? null : stateOf(old)
    return [{ ...namesOf(server), before, after: stateOf(server), reason: decision.reason }]
  })
  return [...removals, ...changes]
}

function byKey(servers: readonly Readonly<Server>[]): ReadonlyMap<string, Readonly<Server>> {
  return new Map(servers.map(server => [server.key, server]))
}

function namesOf({ wanted: { pool, name }, endpoint }: Readonly<Server>) {
  return { pool, server: name, address: endpoint }
}

function stateOf({ decision, weight }: Readonly<Server>): StateAndWeight {
  return { state: decision.targetState, weight }
}
