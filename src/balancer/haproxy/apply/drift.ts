/** Drift means foreign changes: somebody else has changed HAProxy or its file. */
import { backoffMs, type Log } from '../../../base/tools/index.ts'
import { type Change, commandsOf } from '../plan/change.ts'
import { poolOf } from '../../pool/index.ts'
import type { Layout } from '../plan/layout.ts'
import type { Plan } from '../plan/plan.ts'
import { type RuntimeCommand, commandLine } from '../runtime/commands.ts'

/** A change in HAProxy or in its file that Muster did not make. */
export interface DriftReport {
  /** The changed subject, for example `web/slot1 (web-1)` or `HAProxy's file`. */
  readonly what: string
  /** Pool and member of a changed server, for example `web/web-1`. */
  readonly server?: string
  /**
   * - `restored`: the change was undone
   * - `kept`: the change stays, because of `balancer.drift: adopt`
   * - `left`: the change stays for a while, because somebody made it again and again
   *
   * `muster apply` undoes changes that stay.
   */
  readonly outcome: 'restored' | 'kept' | 'left'
  /** Milliseconds of the clock. */
  readonly atMs: number
}

interface ReviewedChange {
  /** The change that Muster will apply next. It leaves the tolerated foreign changes in place. */
  readonly change: Change
  /**
   * True if Muster leaves a foreign change of HAProxy's file, or of the loaded configuration, in place.
   */
  readonly keepsFile: boolean
  /**
   * The time at which the tolerated foreign changes are reviewed again, in ms of the clock. May be
   * infinite.
   */
  readonly recheckAtMs: number
}

const FILE = "HAProxy's configuration file"
/** The `what` of a `DriftReport` if somebody else has loaded another configuration into HAProxy. */
const CONFIGURATION = "HAProxy's configuration"

/** After this many restores in a row, Muster pauses restoring a subject, such as a server or a file. */
const RESTORES_IN_A_ROW = 3
/**
 * Muster counts how often in a row it has restored a server or a file. The count is reset after this
 * time without a restore. Once Muster has paused these restores, the time is `PAUSE.maxMs` instead.
 */
const RESET_AFTER_MS = 60_000
/**
 * If somebody changes a server or a file again and again, Muster stops restoring it for this long. Each
 * further pause is twice as long.
 */
const PAUSE = { minMs: 60_000, maxMs: 30 * 60_000 }
/** How often Muster checks the foreign changes that it keeps because of `balancer.drift: adopt`. */
const REVIEW_SPACING_MS = 10_000
const SUBJECTS_MAX = 1024
const REPORTS_MAX = 32
const CHANGED =
  'HAProxy was changed outside Muster; change muster.yaml or the template instead, then run muster apply'
const SERVER_CHANGED =
  'a server in HAProxy was changed outside Muster; to take a server out of rotation, use muster drain'

type Policy = Layout['config']['drift']

interface Restores {
  inARow: number
  lastAtMs: number
  pauseCount: number
  pauseUntilMs: number
}

/** Decides which foreign changes to undo. */
export class Drift {
  /** The newest is last. */
  reports: readonly DriftReport[] = []
  readonly #log: Log
  /** The recent restores of each subject. */
  readonly #restores = new Map<string, Restores>()
  /**
   * The servers and files in which Muster keeps a foreign change. Each value is the state that Muster
   * wanted instead (`targetOf`).
   */
  readonly #kept = new Map<string, string>()

  constructor(log: Log) {
    this.#log = log
  }

  review(
    planned: Change,
    foreign: { readonly inHaproxy: (subject: string) => boolean; readonly inFile: boolean },
    layout: Pick<Layout, 'config' | 'memberInSlot'>,
    nowMs: number,
  ): ReviewedChange {
    const { drift: policy } = layout.config
    this.#forgetOldTargets(planned, policy)
    const change = withoutCommandsFor(planned, new Set(this.#kept.keys()))
    const subjects = subjectsOf(change.plan).filter(foreign.inHaproxy)
    if (foreign.inFile) subjects.push(FILE)
    const urgent = urgentSubjects(change.plan)
    const outcomeIfItStays = policy === 'adopt' ? 'kept' : 'left' // left alone for a while
    const staying = new Map<string, number>()
    for (const subject of subjects) {
      const reviewMs = urgent.has(subject) ? undefined : this.#nextReviewMs(subject, policy, nowMs)
      const outcome = reviewMs === undefined ? 'restored' : outcomeIfItStays
      this.#report(subject, layout.memberInSlot(subject), outcome, nowMs)
      if (reviewMs === undefined) continue
      staying.set(subject, reviewMs)
      if (outcome === 'kept' && this.#kept.size < SUBJECTS_MAX)
        this.#kept.set(subject, targetOf(planned, subject))
    }
    const keepsConfiguration = staying.has(CONFIGURATION) || this.#kept.has(CONFIGURATION)
    return {
      change: withoutCommandsFor(change, new Set(staying.keys())),
      keepsFile: staying.has(FILE) || (change.plan.kind === 'reload' && keepsConfiguration),
      recheckAtMs: Math.min(...staying.values()),
    }
  }

  /** Call this when an operator's apply has undone all foreign changes. */
  forget(): void {
    this.reports = this.reports.map(report => ({ ...report, outcome: 'restored' }))
    this.#restores.clear()
    this.#kept.clear()
  }

  /**
   * Ends the tolerance of a foreign change if Muster now wants another state, or if `balancer.drift` is
   * no longer `adopt`. Muster then undoes that change.
   */
  #forgetOldTargets(planned: Change, policy: Policy): void {
    for (const [subject, target] of this.#kept) {
      if (policy === 'adopt' && targetOf(planned, subject) === target) continue
      this.#kept.delete(subject)
      const isAbout = ({ what }: DriftReport) => what === subject || what.startsWith(`${subject} (`)
      this.reports = this.reports.map(report =>
        isAbout(report) ? { ...report, outcome: 'restored' } : report,
      )
    }
  }

  /**
   * Decides whether a foreign change may be undone now. If so, counts the restore and returns undefined.
   * Otherwise returns the time of the next review, in ms of the clock.
   */
  #nextReviewMs(subject: string, policy: Policy, nowMs: number): number | undefined {
    if (policy === 'adopt') return nowMs + REVIEW_SPACING_MS
    const noRestores = { inARow: 0, lastAtMs: nowMs, pauseCount: 0, pauseUntilMs: 0 }
    const restores = this.#restores.get(subject) ?? noRestores
    const [oldest = ''] = this.#restores.keys()
    if (this.#restores.size >= SUBJECTS_MAX) this.#restores.delete(oldest)
    this.#restores.set(subject, restores)
    if (nowMs < restores.pauseUntilMs) return restores.pauseUntilMs
    const quietMs = nowMs - Math.max(restores.lastAtMs, restores.pauseUntilMs)
    const resetAfterMs = restores.pauseCount === 0 ? RESET_AFTER_MS : PAUSE.maxMs
    if (quietMs > resetAfterMs) Object.assign(restores, { inARow: 0, pauseCount: 0 })
    restores.lastAtMs = nowMs
    restores.inARow++
    if (restores.inARow <= RESTORES_IN_A_ROW) return undefined
    restores.inARow = 0
    restores.pauseUntilMs = nowMs + backoffMs(PAUSE, restores.pauseCount)
    restores.pauseCount++
    return restores.pauseUntilMs
  }

  /** Reports a foreign change. A change that stays in place is reported only once. */
  #report(
    subject: string,
    member: string | undefined,
    outcome: DriftReport['outcome'],
    atMs: number,
  ): void {
    const what = member === undefined ? subject : `${subject} (${member})`
    const last = this.reports.findLast(report => report.what === what)
    if (outcome !== 'restored' && last?.outcome === outcome) return
    this.#log.warn({ what, outcome }, member === undefined ? CHANGED : SERVER_CHANGED)
    const server = member === undefined ? {} : { server: `${poolOf(subject)}/${member}` }
    this.reports = [...this.reports, { what, ...server, outcome, atMs }].slice(-REPORTS_MAX)
  }
}

function subjectsOf(plan: Plan): string[] {
  return plan.kind === 'reload' ? [CONFIGURATION] : [...new Set(commandsOf(plan).map(subjectOf))]
}

function subjectOf(command: RuntimeCommand): string {
  if ('server' in command) return command.server
  return 'path' in command ? command.path : commandLine(command)
}

function targetOf({ wanted }: Change, subject: string): string {
  const server = wanted.servers.get(subject)
  return server === undefined ? '' : `${server.ip} ${server.port} ${server.admin}`
}

/**
 * Finds the servers that have to leave traffic or change their address. Foreign changes of
 * these servers are always undone.
 */
function urgentSubjects(plan: Plan): Set<string> {
  if (plan.kind === 'nothing') return new Set()
  const addressChanges = plan.after.filter(({ kind }) => kind === 'addr')
  return new Set([...plan.out, ...addressChanges].map(subjectOf))
}

/**
 * Removes the commands for these servers and files from a change. Two kinds of commands stay:
 * - commands that take a server out of traffic
 * - all commands for a server that gets another address
 */
function withoutCommandsFor(change: Change, subjects: ReadonlySet<string>): Change {
  const { plan } = change
  if (subjects.size === 0 || plan.kind === 'nothing') return change
  const addressChanges = commandsOf(plan).filter(({ kind }) => kind === 'addr')
  const moved = new Set(addressChanges.map(subjectOf))
  const remains = (command: RuntimeCommand) =>
    !subjects.has(subjectOf(command)) || moved.has(subjectOf(command))
  const remainsOrTakesOut = (command: RuntimeCommand) => takesOut(command) || remains(command)
  const out = plan.out.filter(remainsOrTakesOut)
  if (plan.kind === 'reload')
    return { ...change, plan: { ...plan, out, after: plan.after.filter(remainsOrTakesOut) } }
  const after = plan.after.filter(remains) // in a runtime plan, only `out` takes servers out
  if (out.length + after.length === 0) return { ...change, plan: { kind: 'nothing' } }
  return { ...change, plan: { kind: 'runtime', out, after } }
}

function takesOut(command: RuntimeCommand): boolean {
  return command.kind === 'state' && command.to !== 'ready'
}
