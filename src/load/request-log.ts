import { assert } from '../base/tools/index.ts'
import { type Act, type ActStats, addCounts, newAct, statsOf } from './acts.ts'
import { isPost, type Kind, KINDS } from './kinds.ts'

/** The result of a request, as the client sees it. */
export type Outcome =
  /** The response was correct. `server` is the name that the server gives itself. */
  | { readonly kind: 'good'; readonly server: string | undefined }
  /**
   * There was no correct response. `mayHaveRun` is true if a server may have executed the request:
   * the connection broke after the request was sent, the status was 502 or 504, or no response
   * arrived in time.
   */
  | {
      readonly kind: 'bad'
      readonly error: string
      readonly mayHaveRun: boolean
      readonly server?: string | undefined
      /** Only for a WebSocket message: the id of the request that has opened its connection. */
      readonly socketId?: string
      /** This process was at its own limit, so the site has never seen the request. */
      readonly isUnsent?: boolean
    }

export type BadOutcome = Extract<Outcome, { readonly kind: 'bad' }>

/** A request without a good response. The names are those of the JSON output. */
export interface Failure {
  readonly id: string
  readonly kind: Kind
  /** The act in which the request was sent. */
  readonly act: string
  /** Time of sending, on the monotonic clock. */
  readonly sentAtMs: number
  readonly tookMs: number
  /** The error. */
  readonly what: string
  readonly countedAs: 'lost' | 'unknown'
  readonly server: string | undefined
  /** The type of connection, for example `kept connection`. */
  readonly how: string
  /** Only for a WebSocket message: the id of the request that has opened its connection. */
  readonly socketId: string | undefined
}

/** The counts of a whole run. */
export interface LoadStats extends ActStats {
  readonly inFlight: number
  /** Requests that this process could not send. They are neither `sent` nor `lost`. */
  readonly unsent: number
  /** The part of `lost` that was on a hung server (known after `recordHeld`). */
  readonly held: number
  /** Good responses in the last complete second. */
  readonly perSecond: number
  /** Good responses for each server, by the name that the server gives itself. */
  readonly byServer: Readonly<Record<string, number>>
  readonly acts: readonly ActStats[]
  /**
   * The first `LOST_LISTED_MAX` lost requests that are not `held`, and the first `FAILURES_MAX`
   * unknown ones.
   */
  readonly failures: readonly Failure[]
  /** The number of responses that took longer than `SLOW_MS`. */
  readonly slow: number
  /** The slow responses that were mostly delayed by this process itself. */
  readonly slowOwn: number
  /**
   * POSTs with a good response that are in no ledger (known after `reconcile`). They count as
   * lost.
   */
  readonly unexecuted: number
}

/** The result of comparing the servers' ledgers with the sent requests. */
export interface Reconciliation {
  /** Ids of requests that ran more than once. */
  readonly doubled: readonly string[]
  /** Ids of POSTs with a good response that are in no ledger. They count as lost. */
  readonly unexecuted: readonly string[]
}

/** A response that takes longer is slow. */
export const SLOW_MS = 100
/** Enough failures to see a pattern. */
const LOST_LISTED_MAX = 50
/** Limit for the lost and for the unknown requests that are kept. No killed or hung server has more in flight. */
const FAILURES_MAX = 5000
/** Limit for server names, since servers can send any name. */
const SERVERS_MAX = 1024
/** Limit for acts. Requests of further acts count for the last one. */
const ACTS_MAX = 1000
/** Limit for the name of an act, which can come from a script. */
const NAME_LENGTH_MAX = 100

interface InFlight {
  readonly kind: Kind
  readonly sentAtMs: number
  readonly act: Act
  /** The server at the other end of the connection. Undefined if it is unknown. */
  readonly server: string | undefined
  /**
   * The killed servers that may have had the request. An entry is undefined if the kill had no
   * server name.
   */
  readonly killed: (string | undefined)[]
}

/**
 * Records the requests of one run. It does no I/O: time is an argument. Every sent request ends
 * as good, lost or unknown, and belongs to the act in which it was sent.
 *
 * A kill explains only failures of requests that a proxy must not retry. These are POSTs, since
 * their server is not known, and WebSocket messages to the killed server or over a connection
 * that is just being opened. A failed GET is always lost, because the proxy could have retried
 * it.
 */
export class RequestLog {
  readonly #run: string
  readonly #acts: Act[]
  readonly #inFlight = new Map<number, InFlight>()
  readonly #byServer = new Map<string, { good: number; lastAtMs: number }>()
  readonly #failures: Record<Failure['countedAs'], Failure[]> = { lost: [], unknown: [] }
  /**
   * For each request: the number of its kind, from 1, if it was a POST with a good response, otherwise 0.
   * A Map is too small for long runs.
   */
  #goodPosts = new Uint8Array(4096)
  /** The servers that are being killed now. Undefined: a kill without a server name. */
  readonly #killing: (string | undefined)[] = []
  #nextSequence = 0
  /** The good responses in the current second, and in the second before it. */
  #thisSecond = { index: 0, good: 0, goodBefore: 0 }
  #slow = 0
  #slowOwn = 0
  #unexecuted = 0
  #unsent = 0
  #held = 0

  /**
   * @param run prefix for all ids of this run, so that several runs can use the same server
   * ledgers
   * @param act name of the first act
   */
  constructor(run: string, act = 'start') {
    this.#run = run
    this.#acts = [newAct(act, 0)]
  }

  /** Starts a new act. Requests that are sent from now on belong to it. */
  beginAct(name: string): void {
    if (this.#acts.length < ACTS_MAX)
      this.#acts.push(newAct(name.slice(0, NAME_LENGTH_MAX), this.#nextSequence))
  }

  /**
   * Call this before a server is killed or frozen. Requests that are in flight there now, or are
   * sent before `killEnds`, can end as unknown.
   * @param server the name that the server gives itself. Without it, messages on open WebSockets
   * are lost
   */
  killBegins(server?: string): void {
    this.#killing.push(server)
    for (const request of this.#inFlight.values())
      if (mayHaveReached(request, server)) markKilled(request, server)
  }

  /**
   * Call this when the killed server is gone. Requests that are sent from now on cannot end as
   * unknown. Without a server name, this ends the kill that began first.
   */
  killEnds(server?: string): void {
    const index = server === undefined ? 0 : this.#killing.indexOf(server)
    assert(
      this.#killing.length > 0 && index >= 0,
      '"kill-ends" was sent without a matching "kill-begins"',
    )
    this.#killing.splice(index, 1)
  }

  /** The number of kills that have begun and not ended. */
  get kills(): number {
    return this.#killing.length
  }

  /**
   * Records a request that is being sent.
   * @param server only for WebSocket messages: the server of the connection
   * @param atKill only for WebSocket messages: the connection was open when its server was
   * killed
   * @returns the request's sequence number. `idOf` turns it into an id
   */
  start(kind: Kind, nowMs: number, server?: string, atKill = false): number {
    const sequence = this.#nextSequence++
    const act = this.#acts.at(-1) as Act
    const request = { kind, sentAtMs: nowMs, act, server, killed: [] }
    act.counts[kind].sent++
    this.#inFlight.set(sequence, request)
    if (atKill) markKilled(request, server)
    for (const killed of this.#killing) if (mayHaveReached(request, killed)) markKilled(request, killed)
    return sequence
  }

  /** @returns undefined if the request has ended */
  sentAtMs(sequence: number): number | undefined {
    return this.#inFlight.get(sequence)?.sentAtMs
  }

  idOf(sequence: number): string {
    return `${this.#run}-${sequence}`
  }

  /**
   * Records the end of a request. A second end is ignored, for example an error after an abort.
   * @param details `connection`: the type of connection; `stalledMs`: how long this process
   * stalled meanwhile
   */
  finish(
    sequence: number,
    outcome: Outcome,
    nowMs: number,
    {
      connection = '',
      stalledMs = 0,
    }: { readonly connection?: string; readonly stalledMs?: number } = {},
  ): void {
    const request = this.#inFlight.get(sequence)
    if (request === undefined) return
    this.#inFlight.delete(sequence)
    if (outcome.kind === 'bad' && outcome.isUnsent === true) return this.#recordUnsent(request)
    const { kind, sentAtMs, act, killed } = request
    const tookMs = nowMs - sentAtMs
    act.counts[kind].histogram.record(tookMs)
    if (tookMs > SLOW_MS) {
      this.#slow++
      if (stalledMs >= tookMs / 2) this.#slowOwn++
    }
    if (outcome.kind === 'good') return this.#recordGood(sequence, request, outcome.server, nowMs)
    const countedAs = killed.length > 0 && outcome.mayHaveRun ? 'unknown' : 'lost'
    act.counts[kind][countedAs]++
    const listed = this.#failures[countedAs]
    if (listed.length >= FAILURES_MAX) return
    const { error: what, server = request.server, socketId } = outcome
    const id = this.idOf(sequence)
    listed.push({
      id,
      kind,
      act: act.name,
      sentAtMs,
      tookMs,
      what,
      countedAs,
      server,
      how: connection,
      socketId,
    })
  }

  /** Records a second echo of a WebSocket message. */
  recordDoubleEcho(sequence: number): void {
    this.#actOf(sequence).counts.websocket.doubled++
  }

  /** Returns the time of the last good response by `server`. */
  lastServedMs(server: string): number | undefined {
    return this.#byServer.get(server)?.lastAtMs
  }

  /**
   * Compares the ids that servers have executed with the sent requests. Call it once at the end,
   * with the ids of all servers. Ids of other runs are ignored.
   * @param isComplete false if a ledger is missing. Then a POST that is in no ledger may still
   * have run
   */
  reconcile(executed: Iterable<string>, isComplete = true): Reconciliation {
    const executions = this.#countExecutions(executed)
    const doubled: string[] = []
    const unexecuted: string[] = []
    for (let sequence = 0; sequence < this.#nextSequence; sequence++) {
      const times = executions[sequence] as number
      const goodKind = KINDS[(this.#goodPosts[sequence] ?? 0) - 1]
      if (times > 1) {
        doubled.push(this.idOf(sequence))
        this.#actOf(sequence).counts[goodKind ?? 'post'].doubled++
      } else if (isComplete && times === 0 && goodKind !== undefined) {
        unexecuted.push(this.idOf(sequence))
        const counts = this.#actOf(sequence).counts[goodKind]
        counts.good--
        counts.lost++
      }
    }
    this.#unexecuted = unexecuted.length
    return { doubled, unexecuted }
  }

  /**
   * Finds the lost requests that were on a hung server. Call it at the end.
   * @param ids the requests that the server has held. The id of a WebSocket stands for its messages
   */
  recordHeld(ids: Iterable<string>): void {
    const held = new Set(ids)
    const others = this.#failures.lost.filter(({ id, socketId }) => !held.has(socketId ?? id))
    this.#held += this.#failures.lost.length - others.length
    this.#failures.lost = others
  }

  stats(nowMs: number): LoadStats {
    this.#updateSecond(nowMs)
    const total = newAct('total', 0)
    for (const act of this.#acts)
      for (const kind of KINDS) addCounts(total.counts[kind], act.counts[kind])
    return {
      ...statsOf(total),
      inFlight: this.#inFlight.size,
      unsent: this.#unsent,
      held: this.#held,
      perSecond: this.#thisSecond.goodBefore,
      byServer: Object.fromEntries([...this.#byServer].map(([server, { good }]) => [server, good])),
      acts: this.#acts.map(statsOf),
      failures: [...this.#failures.lost.slice(0, LOST_LISTED_MAX), ...this.#failures.unknown],
      slow: this.#slow,
      slowOwn: this.#slowOwn,
      unexecuted: this.#unexecuted,
    }
  }

  #recordUnsent({ act, kind, killed }: InFlight): void {
    this.#unsent++
    act.counts[kind].sent--
    if (killed.length > 0) act.counts[kind].atKills--
  }

  #recordGood(sequence: number, request: InFlight, server: string | undefined, nowMs: number): void {
    const counts = request.act.counts[request.kind]
    counts.good++
    if (wasAnsweredElsewhere(request, server)) counts.atKills--
    this.#updateSecond(nowMs)
    this.#thisSecond.good++
    if (isPost(request.kind)) this.#markGoodPost(sequence, request.kind)
    if (server === undefined) return
    const responses = this.#byServer.get(server)
    if (responses !== undefined) {
      responses.good++
      responses.lastAtMs = nowMs
    } else if (this.#byServer.size < SERVERS_MAX)
      this.#byServer.set(server, { good: 1, lastAtMs: nowMs })
  }

  #markGoodPost(sequence: number, kind: Kind): void {
    if (sequence >= this.#goodPosts.length) {
      // A typed array cannot grow.
      const larger = new Uint8Array(Math.max(sequence + 1, this.#goodPosts.length * 2))
      larger.set(this.#goodPosts)
      this.#goodPosts = larger
    }
    this.#goodPosts[sequence] = KINDS.indexOf(kind) + 1
  }

  /** Returns how often each request was executed, by sequence number. */
  #countExecutions(executed: Iterable<string>): Uint8Array {
    const executions = new Uint8Array(this.#nextSequence)
    const prefix = `${this.#run}-`
    for (const id of executed) {
      const sequence = id.startsWith(prefix) ? Number(id.slice(prefix.length)) : -1
      if (sequence in executions)
        executions[sequence] = Math.min(255, (executions[sequence] as number) + 1)
    }
    return executions
  }

  #actOf(sequence: number): Act {
    return this.#acts.findLast(act => act.firstSequence <= sequence) as Act
  }

  #updateSecond(nowMs: number): void {
    const index = Math.floor(nowMs / 1000)
    if (index === this.#thisSecond.index) return
    const isNext = index === this.#thisSecond.index + 1
    this.#thisSecond = { index, good: 0, goodBefore: isNext ? this.#thisSecond.good : 0 }
  }
}

/**
 * True if the killed server may have had the request. This holds for every POST, and for a
 * WebSocket message if its connection leads to this server or is still being opened.
 */
function mayHaveReached({ kind, server }: InFlight, killed: string | undefined): boolean {
  if (isPost(kind)) return true
  return kind === 'websocket' && (server === undefined || server === killed)
}

function markKilled(request: InFlight, killed: string | undefined): void {
  if (request.killed.length === 0) request.act.counts[request.kind].atKills++
  request.killed.push(killed)
}

/**
 * True if the request was in flight at a kill, but the response came from a server that was not
 * killed.
 */
function wasAnsweredElsewhere({ killed }: InFlight, server: string | undefined): boolean {
  if (killed.length === 0 || server === undefined) return false
  return killed.every(name => name !== undefined && name !== server)
}
