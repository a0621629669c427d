/**
 * Tracks the builds that `muster deploy` reports to this load balancer. A failed build is recorded in
 * the event log as a failed deploy.
 */
import type { EventLog } from '../../../base/event-log/index.ts'
import { type Clock, shell } from '../../../base/tools/index.ts'
import type { ReportDeploy, ReportJob } from '../../../cluster/api/index.ts'
import type { BuildProgress } from '../../../replicas/applications/schema.ts'

interface Build extends BuildProgress {
  readonly application: string
  readonly atMs: number
  readonly heardAtMs: number
}

/**
 * A build that reports nothing for this long is assumed to have been interrupted along with its
 * `muster deploy` command. A running build reports every 2 s.
 */
const PROGRESS_TIMEOUT_MS = 30_000
const BUILDS_MAX = 100

export class Builds {
  readonly #deps: { readonly clock: Clock; readonly eventLog: Pick<EventLog, 'append'> }
  readonly #running = new Map<string, Build>()

  constructor(deps: { readonly clock: Clock; readonly eventLog: Pick<EventLog, 'append'> }) {
    this.#deps = deps
  }

  recordProgress(application: string, progress: BuildProgress): void {
    const { clock } = this.#deps
    const atMs = this.#running.get(progress.id)?.atMs ?? Math.round(clock.wallMs())
    const build = { ...progress, application, atMs, heardAtMs: clock.nowMs() }
    this.#running.delete(build.id)
    if (build.outcome === 'failed') this.#recordUnsuccessfulBuild(build, 'failed')
    if (build.outcome === 'running' && this.#running.size < BUILDS_MAX)
      this.#running.set(build.id, build)
  }

  listAsDeploys(application: string): ReportDeploy[] {
    return this.#expireAndListRunning()
      .filter(build => build.application === application)
      .map(build => ({ ...toDeployDetails(build), outcome: 'running', buildLines: build.lines }))
  }

  jobs(): ReportJob[] {
    return this.#expireAndListRunning().map(({ application, commit, user }) => ({
      title: `Building ${application}`,
      note: `${commit} by ${user}`,
    }))
  }

  #expireAndListRunning(): Build[] {
    for (const build of this.#running.values()) {
      if (this.#deps.clock.nowMs() - build.heardAtMs < PROGRESS_TIMEOUT_MS) continue
      this.#running.delete(build.id)
      this.#recordUnsuccessfulBuild(
        { ...build, reason: 'its build stopped reporting progress' },
        'unknown',
      )
    }
    return [...this.#running.values()]
  }

  #recordUnsuccessfulBuild(build: Build, outcome: 'failed' | 'unknown'): void {
    const { application, user: actor, reason, lines: buildLines } = build
    const offer = toDeployDetails(build)
    const deploy = { application, number: offer.number, outcome, reason, offer, buildLines }
    this.#deps.eventLog.append({
      kind: 'command',
      actor,
      command: shell`deploy ${application}`,
      outcome: reason ?? outcome,
      deploy,
    })
  }
}

/**
 * Describes a build as if it were a deploy, so that it can appear in the list of deploys. `release` is
 * empty because no release exists yet. Like a deploy's number, `number` is the start time in seconds.
 */
function toDeployDetails({ commit, subject, user, atMs }: Build) {
  return { number: Math.floor(atMs / 1_000), release: '', commit, subject, user, atMs }
}
