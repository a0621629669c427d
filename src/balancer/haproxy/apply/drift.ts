/** Handles drift, which is any change to HAProxy or its configuration file that Muster didn't make. */
import { backoffMs, type Log } from '../../../base/tools/index.ts'
import { type HaproxyChange, listPlannedCommands } from '../plan/change.ts'
import { poolOf } from '../../pool/index.ts'
import type { ServerLayout } from '../plan/layout.ts'
import type { Plan } from '../plan/plan.ts'
import { type RuntimeCommand, formatCommand } from '../runtime/commands.ts'

/** A change to HAProxy or its configuration file that Muster didn't make. */
export interface DriftReport {
  /** What was changed, for example `web/slot1 (web-1)` or `HAProxy's configuration file`. */
  readonly what: string
  /** The pool and member of a changed server, for example `web/web-1`. */
  readonly server?: string
  /**
   * What Muster did about the change:
   * - `restored`: the change was undone
   * - `kept`: the change stays in place, because of `balancer.drift: adopt`
   * - `left`: the change stays in place for a while, because it was made repeatedly
   *
   * `muster apply` undoes the changes that stay in place.
   */
  readonly outcome: 'restored' | 'kept' | 'left'
  /** The clock time of the report, in milliseconds. */
  readonly atMs: number
}

interface ReviewedChange {
  /** The change that Muster will apply next. It leaves the tolerated drift in place. */
  readonly change: HaproxyChange
  /**
   * True if Muster tolerates drift in HAProxy's configuration file, or in the configuration that
   * HAProxy has loaded.
   */
  readonly keepsFile: boolean
  /**
   * The clock time at which the tolerated drift is reviewed again, in milliseconds. May be Infinity.
   */
  readonly recheckAtMs: number
}

const FILE = "HAProxy's configuration file"
/**
 * The `what` of a `DriftReport` when someone else has loaded a different configuration into HAProxy.
 */
const CONFIGURATION = "HAProxy's configuration"

/**
 * After restoring the same server or file this many times in a row, Muster stops restoring it for a
 * while.
 */
const RESTORES_IN_A_ROW = 3
/**
 * The count of consecutive restores of a server or file is reset after this long without a restore. If
 * Muster has already had to pause restoring that server or file, the count is only reset after
 * `PAUSE.maxMs`.
 */
const RESET_AFTER_MS = 60_000
/**
 * How long Muster stops restoring a server or file that someone keeps changing. Each further pause is
 * twice as long.
 */
const PAUSE = { minMs: 60_000, maxMs: 30 * 60_000 }
/** How often Muster reviews the drift that it keeps because of `balancer.drift: adopt`. */
const REVIEW_SPACING_MS = 10_000
const SUBJECTS_MAX = 1024
const REPORTS_MAX = 32
const CHANGED =
  'HAProxy was changed outside Muster; change muster.yaml or the template instead, then run muster apply'
const SERVER_CHANGED =
  'a server in HAProxy was changed outside Muster; to take a server out of rotation, use muster drain'

type Policy = ServerLayout['config']['drift']

interface Restores {
  inARow: number
  lastAtMs: number
  pauseCount: number
  pauseUntilMs: number
}

/** Decides which changes made outside Muster to undo, and which to leave in place. */
export class Drift {
  /** The recent reports of drift, oldest first. */
  reports: readonly DriftReport[] = []
  readonly #log: Log
  /** For each server or file, how often and when Muster recently undid a change made outside Muster. */
  readonly #restores = new Map<string, Restores>()
  /**
   * The servers and files in which Muster keeps a change that was made outside Muster. Each value is
   * the state that Muster wanted instead (see `formatWantedState`).
   */
  readonly #kept = new Map<string, string>()

  constructor(log: Log) {
    this.#log = log
  }

  /**
   * Reports drift, and decides which drift to leave in place. The commands that would undo that drift
   * are removed from the planned change.
   */
  review(
    planned: HaproxyChange,
    foreign: { readonly inHaproxy: (subject: string) => boolean; readonly inFile: boolean },
    layout: Pick<ServerLayout, 'config' | 'findMemberInSlot'>,
    nowMs: number,
  ): ReviewedChange {
    const { drift: policy } = layout.config
    this.#forgetOldTargets(planned, policy)
    const change = withoutCommandsFor(planned, new Set(this.#kept.keys()))
    const subjects = listChangedSubjects(change.plan).filter(foreign.inHaproxy)
    if (foreign.inFile) subjects.push(FILE)
    const urgent = findUrgentServers(change.plan)
    const outcomeIfItStays = policy === 'adopt' ? 'kept' : 'left' // 'left' means left in place for a while
    const staying = new Map<string, number>()
    for (const subject of subjects) {
      const reviewMs = urgent.has(subject)
        ? undefined
        : this.#claimRestoreOrDefer(subject, policy, nowMs)
      const outcome = reviewMs === undefined ? 'restored' : outcomeIfItStays
      this.#report(subject, layout.findMemberInSlot(subject), outcome, nowMs)
      if (reviewMs === undefined) continue
      staying.set(subject, reviewMs)
      if (outcome === 'kept' && this.#kept.size < SUBJECTS_MAX)
        this.#kept.set(subject, formatWantedState(planned, subject))
    }
    const keepsConfiguration = staying.has(CONFIGURATION) || this.#kept.has(CONFIGURATION)
    return {
      change: withoutCommandsFor(change, new Set(staying.keys())),
      keepsFile: staying.has(FILE) || (change.plan.kind === 'reload' && keepsConfiguration),
      recheckAtMs: Math.min(...staying.values()),
    }
  }

  /** Forgets all tolerated drift. Call this after an operator's `muster apply` has undone it. */
  forgetTolerated(): void {
    this.reports = this.reports.map(report => ({ ...report, outcome: 'restored' }))
    this.#restores.clear()
    this.#kept.clear()
  }

  /**
   * Stops tolerating drift in a server or file if Muster now wants a different state for it, or if
   * `balancer.drift` is no longer `adopt`. Muster then undoes the drift.
   */
  #forgetOldTargets(planned: HaproxyChange, policy: Policy): void {
    for (const [subject, target] of this.#kept) {
      if (policy === 'adopt' && formatWantedState(planned, subject) === target) continue
      this.#kept.delete(subject)
      const isAbout = ({ what }: DriftReport) => what === subject || what.startsWith(`${subject} (`)
      this.reports = this.reports.map(report =>
        isAbout(report) ? { ...report, outcome: 'restored' } : report,
      )
    }
  }

  /**
   * Decides whether the drift in a server or file may be undone now. If so, counts the restore and
   * returns undefined. Otherwise returns the clock time of the next review, in milliseconds.
   */
  #claimRestoreOrDefer(subject: string, policy: Policy, nowMs: number): number | undefined {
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

  /**
   * Logs and records a change that was made outside Muster. A change that stays in place is only
   * reported once.
   */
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

/**
 * Lists what a plan changes: its servers and files, or the whole configuration if the plan is a reload.
 */
function listChangedSubjects(plan: Plan): string[] {
  return plan.kind === 'reload'
    ? [CONFIGURATION]
    : [...new Set(listPlannedCommands(plan).map(getCommandSubject))]
}

function getCommandSubject(command: RuntimeCommand): string {
  if ('server' in command) return command.server
  return 'path' in command ? command.path : formatCommand(command)
}

/**
 * Returns the address and state that Muster wants for a server, as a string for comparison. Returns an
 * empty string if the subject is not a wanted server.
 */
function formatWantedState({ wanted }: HaproxyChange, subject: string): string {
  const server = wanted.servers.get(subject)
  return server === undefined ? '' : `${server.ip} ${server.port} ${server.admin}`
}

/**
 * Returns the servers that have to be taken out of rotation or change their address. Drift in these
 * servers is always undone.
 */
function findUrgentServers(plan: Plan): Set<string> {
  if (plan.kind === 'nothing') return new Set()
  const addressChanges = plan.after.filter(({ kind }) => kind === 'addr')
  return new Set([...plan.out, ...addressChanges].map(getCommandSubject))
}

/**
 * Removes the commands for the given servers and files from a change, except for:
 * - commands that take a server out of rotation
 * - all commands for a server whose address changes
 */
function withoutCommandsFor(change: HaproxyChange, subjects: ReadonlySet<string>): HaproxyChange {
  const { plan } = change
  if (subjects.size === 0 || plan.kind === 'nothing') return change
  const addressChanges = listPlannedCommands(plan).filter(({ kind }) => kind === 'addr')
  const moved = new Set(addressChanges.map(getCommandSubject))
  const remains = (command: RuntimeCommand) =>
    !subjects.has(getCommandSubject(command)) || moved.has(getCommandSubject(command))
  const remainsOrTakesOut = (command: RuntimeCommand) => takesOutOfRotation(command) || remains(command)
  const out = plan.out.filter(remainsOrTakesOut)
  if (plan.kind === 'reload')
    return { ...change, plan: { ...plan, out, after: plan.after.filter(remainsOrTakesOut) } }
  // In a runtime plan, only the `out` commands take servers out of rotation.
  const after = plan.after.filter(remains)
  if (out.length + after.length === 0) return { ...change, plan: { kind: 'nothing' } }
  return { ...change, plan: { kind: 'runtime', out, after } }
}

function takesOutOfRotation(command: RuntimeCommand): boolean {
  return command.kind === 'state' && command.to !== 'ready'
}
