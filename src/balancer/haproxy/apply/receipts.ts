import type { Clock } from '../../../base/tools/index.ts'
import type { Reason, Server, TargetState } from '../../pool/index.ts'
import type { HaproxyChange } from '../plan/change.ts'

/** An event that triggered a pass. Receipts list these events. */
export interface PassCause {
  /** The event, for example `member-update`, `muster apply` or `found changed by somebody else`. */
  readonly what: string
  /** The member that changed. */
  readonly member?: string
  /** The node that saw the change. */
  readonly seenBy?: string
  /** The setting that changed, or the application that was deployed. */
  readonly configuration?: string
}

interface StateAndWeight {
  readonly state: TargetState
  readonly weight: number
}

interface ServerChange {
  readonly pool: string
  /**
   * The name of the member that runs the server, such as `web-1`. It is never a slot name such as
   * `slot1`.
   */
  readonly server: string
  /** `ip:port`. */
  readonly address: string
  /** Null if the server is new. */
  readonly before: StateAndWeight | null
  /** Null if the server was removed. */
  readonly after: StateAndWeight | null
  readonly reason: Reason
}

/** Who made a change, and which events led to it. Both are recorded in the change's receipt. */
export interface ChangeAuthor {
  /** The author of the change: `muster` itself, `operator`, `SIGHUP` or `watch`. */
  readonly actor: string
  readonly causes: readonly PassCause[]
}

/** A record of a change that was made to HAProxy. */
export interface Receipt extends ChangeAuthor {
  /** Unique among the receipts of one load balancer. */
  readonly id: string
  /** How the change was applied. `file` means that only HAProxy's configuration file changed. */
  readonly method: 'runtime' | 'reload' | 'file'
  /** Why a reload was necessary. */
  readonly reasons: readonly string[]
  /**
   * The commands that were sent to the runtime socket. If the list was truncated, the last line says
   * how many were omitted.
   */
  readonly commands: readonly string[]
  readonly tookMs: number
  readonly changes: readonly ServerChange[]
}

/**
 * The maximum number of commands in a receipt. Changing many servers can take thousands of commands,
 * but a few hundred are enough to explain the change.
 */
const COMMANDS_MAX = 500
const CAUSES_MAX = 32

/**
 * Issues receipts. Each receipt lists the causes and the changed servers since the previous receipt.
 */
export class ReceiptLog {
  readonly #clock: Clock
  readonly #onReceipt: (receipt: Receipt) => void
  /** The state of the servers when the last receipt was issued. */
  #serversBefore: readonly Readonly<Server>[] = []
  /** Causes since the last receipt, or since the last pass that found nothing to do. */
  #newCauses: PassCause[] = []
  /** How many of `#newCauses` were known when the servers' states were last decided. */
  #decidedCount = 0
  /** The causes of changes that are waiting for a reload. */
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
   * Attributes all the causes collected so far to the current decision. Call this after deciding the
   * servers' states.
   */
  assignCausesToDecision(): void {
    this.#decidedCount = this.#newCauses.length
  }

  setInitialServers(servers: readonly Readonly<Server>[]): void {
    this.#serversBefore = servers
  }

  /**
   * Discards the causes of the last decision. Call this once the decision has been applied, or if it
   * changed nothing.
   */
  forgetCausesOfDecision(): void {
    this.#newCauses.splice(0, this.#decidedCount)
    this.#decidedCount = 0
  }

  /** Saves the causes so that they appear in the receipt for the next reload. */
  postponeCauses(causes: readonly PassCause[]): void {
    this.#postponed = [...new Set([...this.#postponed, ...causes])].slice(0, CAUSES_MAX)
  }

  /**
   * Discards the causes that were waiting for a reload. Call this once the reload is done or no longer
   * needed.
   */
  clearPostponedCauses(): void {
    this.#postponed = []
  }

  /** Returns true if earlier receipts already reported the current state of all these servers. */
  hasReportedServerStates({ servers }: Pick<HaproxyChange, 'servers'>): boolean {
    return listServerChanges(this.#serversBefore, servers).length === 0
  }

  /**
   * Creates a receipt for a change, and passes it to the listener.
   * @param change the servers after the change. Its `pools` restricts the receipt to those pools, and
   *   defaults to all pools.
   */
  issue(
    { actor, causes }: ChangeAuthor,
    { method, reasons = [], commands = [] }: Pick<Receipt, 'method'> & Partial<Receipt>,
    change: Pick<HaproxyChange, 'servers' | 'removed'> & { readonly pools?: ReadonlySet<string> } = {
      servers: this.#serversBefore,
      removed: [],
    },
    startedAtMs = this.#clock.nowMs(),
  ): Receipt {
    const isCovered = ({ wanted }: Readonly<Server>) => change.pools?.has(wanted.pool) !== false
    const changes = listServerChanges(
      this.#serversBefore.filter(isCovered),
      change.servers,
      change.removed,
    )
    const postponed = method === 'reload' ? this.#postponed : []
    // `causesOfDecision` holds the events that led to the last decision about the servers. If no server
    // changed, those events didn't cause this receipt, so leave them out.
    const causesOfChanges = changes.length === 0 ? [] : this.causesOfDecision
    const receipt: Receipt = {
      id: `${Math.floor(this.#clock.wallMs()).toString(36)}-${(this.#receiptCount++).toString(36)}`,
      actor,
      causes: [...new Set([...postponed, ...causes, ...causesOfChanges])],
      method,
      reasons,
      commands: truncateCommands(commands),
      tookMs: this.#clock.nowMs() - startedAtMs,
      changes,
    }
    this.#serversBefore = [
      ...this.#serversBefore.filter(server => !isCovered(server)),
      ...change.servers,
    ]
    if (method === 'reload') this.clearPostponedCauses()
    this.forgetCausesOfDecision()
    this.#onReceipt(receipt)
    return receipt
  }
}

function truncateCommands(lines: readonly string[]): readonly string[] {
  if (lines.length <= COMMANDS_MAX) return lines
  return [...lines.slice(0, COMMANDS_MAX), `… and ${lines.length - COMMANDS_MAX} more`]
}

/**
 * Lists the servers that were added, removed or changed.
 * @param removed the removed servers, whose decisions give the reason for each removal
 */
export function listServerChanges(
  before: readonly Readonly<Server>[],
  after: readonly Readonly<Server>[],
  removed: readonly Readonly<Server>[] = [],
): ServerChange[] {
  const oldServers = indexServersByKey(before)
  const newServers = indexServersByKey(after)
  const removedServers = indexServersByKey(removed)
  const removals = before
    .filter(({ key }) => !newServers.has(key))
    .map((server): ServerChange => {
      const decision = removedServers.get(server.key)?.decision
      const reason: Reason = decision?.reason ?? { code: 'no-pool' } // the server's pool was removed
      return { ...identifyServer(server), before: toStateAndWeight(server), after: null, reason }
    })
  const changes = after.flatMap((server): ServerChange[] => {
    const { weight, decision } = server
    const old = oldServers.get(server.key)
    if (old?.weight === weight && old.decision.targetState === decision.targetState) return []
    const before = old === undefined ? null : toStateAndWeight(old)
    return [
      { ...identifyServer(server), before, after: toStateAndWeight(server), reason: decision.reason },
    ]
  })
  return [...removals, ...changes]
}

function indexServersByKey(
  servers: readonly Readonly<Server>[],
): ReadonlyMap<string, Readonly<Server>> {
  return new Map(servers.map(server => [server.key, server]))
}

function identifyServer({ wanted: { pool, name }, endpoint }: Readonly<Server>) {
  return { pool, server: name, address: endpoint }
}

function toStateAndWeight({ decision, weight }: Readonly<Server>): StateAndWeight {
  return { state: decision.targetState, weight }
}
