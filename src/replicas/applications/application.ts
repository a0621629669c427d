import { isDeepStrictEqual } from 'node:util'
import { type Clock, deferred, isPlausibleTime, JobQueue, messageOf } from '../../base/tools/index.ts'
import {
  type ApplicationReport,
  RefusedError,
  type RequestOf,
  type Stage,
} from '../../cluster/api/index.ts'
import { hasReached, type ReleaseSet } from './release-set.ts'
import { type Deploy, EMPTY_RELEASE, releaseNameOf, type SavedApplication } from './schema.ts'

export type LeaseRequest = RequestOf<'POST /internal/lease'>
/** A deploy as the cluster knows it. */
export type DeployId = Pick<Deploy, 'number' | 'release'>

/** A lease ends if its job has not renewed it for this long. So no lock is ever left. */
export const LEASE_MS = 30_000
/** After this time, a request is answered although its step still runs. A reload of HAProxy can take 18 s. */
const RESPONSE_MS = 1_000
/** No lease begins with an offer that is older than this. */
const OFFER_MS = 3_600_000
const OFFERS_MAX = 8
const COMPLETE_MAX = 5
/** After a boot, workers wait at most this long for another host of their application. */
const ALONE_MS = 10_000

/** The cluster and the host, as one application sees them. */
export interface ApplicationDeps {
  readonly clock: Clock
  /** Returns the last complete deploy in the shared state. Any member can forge it. */
  readonly completeInCluster: () => DeployId | undefined
  readonly setCompleteInCluster: (deploy: DeployId) => Promise<void>
  /** Returns the numbers of the complete deploys that the other members announce. */
  readonly numbersOfOthers: () => readonly number[]
  /** True if another host of the application is alive, and this host has that host's shared state. */
  readonly knowsCluster: () => boolean
  /** True while an instance with replaced settings takes requests. */
  readonly hasOldServers: () => boolean
  /** True if another host has taken over data that the complete deploy has here. */
  readonly isFenced: (saved: SavedApplication) => boolean
  readonly save: (saved: SavedApplication) => Promise<void>
  /** Activates a release set, or removes it. The services change in the background. @throws if nothing has changed */
  readonly apply: (releaseSet: ReleaseSet | undefined, user: string) => Promise<void>
  readonly announce: (complete: number | undefined, tried: number | undefined) => void
  readonly onComplete: (deploy: Deploy) => void
}

interface Lease {
  readonly deploy: Deploy
  readonly stage: Stage
  readonly tries: readonly string[]
  /** The host that runs the job. */
  readonly node: string
  readonly untilMs: number
}

/**
 * Decides which release of one application runs on this host (docs/decisions/0054). There is one rule:
 * run the newest complete release that root has put here. Run another one only while its job renews the
 * lease.
 */
export class Application {
  readonly name: string
  readonly #deps: ApplicationDeps
  readonly #queue = new JobQueue()
  /** The step that runs for each stage. A failed one stays until a request has got its error. */
  readonly #steps = new Map<string, { readonly request: LeaseRequest; readonly end: Promise<void> }>()
  readonly #startedAtMs: number
  #saved: SavedApplication
  /** It is not saved, so a new agent begins with the complete release. */
  #lease: Lease | undefined
  #active: ReleaseSet | undefined
  #announced: readonly [complete: number | undefined, tried: number | undefined]
  #hasCheckedCluster: boolean
  #problem: string | undefined

  /** @param active the release set with which the agent has started */
  constructor(
    name: string,
    saved: SavedApplication,
    active: ReleaseSet | undefined,
    deps: ApplicationDeps,
  ) {
    this.name = name
    this.#saved = saved
    this.#active = active
    this.#announced = [saved.complete[0]?.number, undefined]
    this.#hasCheckedCluster = active?.hasWorkers === true
    this.#deps = deps
    this.#startedAtMs = deps.clock.nowMs()
  }

  get saved(): SavedApplication {
    return this.#saved
  }

  /** The number of the deploy whose servers run here, or 0. */
  get announced(): number {
    return this.#announced[1] ?? this.#announced[0] ?? 0
  }

  get hasLease(): boolean {
    return this.#lease !== undefined
  }

  /** True while a deploy is trying a new release here. False during a rollback, and while a failed deploy is undone. */
  get isTryingNewRelease(): boolean {
    return this.#lease !== undefined && this.#lease.deploy.keepsDatabases !== true
  }

  /** The services that this host tries for an open deploy. */
  get tries(): readonly string[] {
    return this.#active?.tried?.tries ?? []
  }

  /** The complete release, if its settings are active and its workers may run. */
  get currentRelease(): string | undefined {
    const { complete, hasWorkers } = this.#active ?? {}
    return hasWorkers === true && complete === this.#saved.complete[0]?.release ? complete : undefined
  }

  report(): ApplicationReport {
    const { complete, offers } = this.#saved
    const lease = this.#lease && {
      ...this.#lease.deploy,
      stage: this.#lease.stage,
      node: this.#lease.node,
    }
    const inCluster = this.#deps.completeInCluster()
    // The cluster hears of a completion a moment before this host has saved it.
    const isCompleting = inCluster && this.#offerOf(inCluster) && this.#problem === undefined
    const isOutdated = this.#isOutdated() && !isCompleting
    const { isFenced } = this.#active ?? {}
    return {
      name: this.name,
      complete,
      offers,
      lease,
      inCluster,
      isOutdated,
      isFenced,
      problem: this.#problem,
    }
  }

  /**
   * Notes a deploy that root allows. If the cluster has completed it, this host switches to it.
   * @throws RefusedError if its number is too low or too high; the errors of `pass`
   */
  offer(deploy: Deploy): Promise<void> {
    return this.#queue.run(async () => {
      const { complete, offers } = this.#saved
      const isRival = ({ number, release }: Deploy) =>
        number === deploy.number && release !== deploy.release
      if (deploy.number <= (complete[0]?.number ?? 0) || offers.some(isRival))
        throw new RefusedError(`another deploy of ${this.name} started before this one could`)
      // The number comes from the clocks and the states of all hosts, and one of them may lie.
      if (!isPlausibleTime(deploy.number * 1_000, this.#deps.clock.wallMs()))
        throw new RefusedError(
          `the deploy's timestamp (${deploy.number}) is too far ahead of this host's clock`,
        )
      const others = offers.filter(({ number }) => number !== deploy.number)
      await this.#save({ offers: [deploy, ...others].slice(0, OFFERS_MAX) })
      await this.#pass()
    })
  }

  /**
   * Opens, renews, advances or ends a lease. Each request says all that the job wants, so requests can be
   * lost, repeated or late. A renewal does not wait for other work.
   * @returns false if the host still works on it. The job then repeats the request
   * @throws RefusedError if root has not offered the deploy, or another one is open; the errors of `pass`
   */
  async follow(request: LeaseRequest): Promise<boolean> {
    const { clock } = this.#deps
    const { number, stage } = request
    if (this.#lease?.deploy.number === number)
      this.#lease = { ...this.#lease, untilMs: clock.nowMs() + LEASE_MS }
    const running = this.#steps.get(stage)
    const step =
      running !== undefined && isDeepStrictEqual(running.request, request)
        ? running
        : { request, end: this.#queue.run(() => this.#follow(request)) }
    this.#steps.set(stage, step)
    const forget = () => this.#steps.get(stage) === step && this.#steps.delete(stage)
    const late = deferred<boolean>()
    const timer = clock.after(RESPONSE_MS, () => late.resolve(false))
    try {
      return await Promise.race([step.end.then(forget).then(() => true), late.promise])
    } catch (failure) {
      forget()
      throw failure
    } finally {
      timer.cancel()
    }
  }

  /** Activates the release set again, after root has replaced the file of a release. @throws the errors of `pass` */
  reload(): Promise<void> {
    return this.#queue.run(() => {
      this.#active = undefined
      return this.#pass()
    })
  }

  /** Makes the host follow the rule. Call it each second. @throws if the release set or the state cannot be changed */
  pass(): Promise<void> {
    return this.#queue.run(() => this.#pass())
  }

  async #follow(request: LeaseRequest): Promise<void> {
    const { number, release, stage } = request
    this.#endExpiredLease()
    const offer = this.#offerOf({ number, release })
    if (stage === 'closed') await this.#withdraw(offer)
    else if (this.#saved.complete[0]?.number !== number) {
      if (offer === undefined)
        throw new RefusedError(`deploy ${number} has not been prepared on this host`)
      if (stage === 'complete') await this.#complete(offer)
      else this.#try(offer, stage, request)
    }
    // A saved completion is final, so the job must not take it for a failure. Later passes try again.
    await this.#pass().catch(failure => {
      if (stage !== 'complete') throw failure
    })
  }

  async #pass(): Promise<void> {
    const { completeInCluster, setCompleteInCluster, apply } = this.#deps
    try {
      this.#endExpiredLease()
      const inCluster = completeInCluster()
      const offer = inCluster && this.#offerOf(inCluster)
      if (offer !== undefined) await this.#complete(offer)
      const [own] = this.#saved.complete
      // The true entry comes back after a new key, and after a member has deleted or lowered it.
      // A member can also fill the shared state. That must not keep this host from its rule.
      if (own !== undefined && own.number > (inCluster?.number ?? 0))
        await setCompleteInCluster({ number: own.number, release: own.release }).catch(() => undefined)
      const releaseSet = this.#wantedReleaseSet()
      if (!isDeepStrictEqual(releaseSet, this.#active))
        await apply(releaseSet, (this.#lease?.deploy ?? own)?.user ?? 'deploy')
      this.#active = releaseSet
      this.#announce()
      this.#problem = undefined
    } catch (failure) {
      this.#problem = messageOf(failure)
      throw failure
    }
  }

  #try(deploy: Deploy, wanted: Stage, { job: node, tries: asked = [] }: LeaseRequest): void {
    const { clock } = this.#deps
    const open = this.#lease
    if (open !== undefined && open.deploy.number !== deploy.number)
      throw new RefusedError(`a deploy by ${open.deploy.user} is in progress on this host`)
    if (open === undefined && clock.wallMs() > deploy.atMs + OFFER_MS)
      throw new RefusedError(
        `deploy ${deploy.number} has expired, because it was prepared on this host more than an hour ago`,
      )
    const stage = open !== undefined && hasReached(open.stage, wanted) ? open.stage : wanted
    // The list of a job only grows, so a shorter one is late.
    const tries = open !== undefined && open.tries.length > asked.length ? open.tries : asked
    this.#lease = { deploy, stage, tries, node, untilMs: clock.nowMs() + LEASE_MS }
    this.#hasCheckedCluster = true // the job has come through the cluster
  }

  async #complete(deploy: Deploy): Promise<void> {
    if (deploy.isForBuild) return // only a forged word asks for that
    await this.#save({
      complete: [deploy, ...historyBefore(deploy, this.#saved.complete)].slice(0, COMPLETE_MAX),
      offers: this.#saved.offers.filter(({ number }) => number > deploy.number),
      ...(bringsDatabases(deploy, this.#saved) && {
        databases: deploy.databases ?? deploy.release,
      }),
    })
    if (this.#lease !== undefined && this.#lease.deploy.number <= deploy.number) this.#lease = undefined
    this.#hasCheckedCluster = true
    this.#deps.onComplete(deploy)
  }

  /** After this, no late request and no forged entry can start the rejected release. */
  async #withdraw(offer: Deploy | undefined): Promise<void> {
    if (this.#lease?.deploy.number === offer?.number) this.#lease = undefined
    const offers = this.#saved.offers.filter(other => other !== offer)
    // A full disk must not block the way back, or keep the offer.
    await this.#save({ offers }).catch(() => undefined)
    this.#saved = { ...this.#saved, offers }
  }

  #endExpiredLease(): void {
    if (this.#deps.clock.nowMs() >= (this.#lease?.untilMs ?? 0)) this.#lease = undefined
  }

  #offerOf({ number, release }: DeployId): Deploy | undefined {
    return this.#saved.offers.find(offer => offer.number === number && offer.release === release)
  }

  #wantedReleaseSet(): ReleaseSet | undefined {
    const { complete, databases } = this.#saved
    const { deploy, stage, tries = [] } = this.#lease ?? {}
    const tried =
      deploy && stage && stage !== 'open'
        ? { release: deploy.release, stage, tries, keepsDatabases: deploy.keepsDatabases }
        : undefined
    if (complete[0] === undefined && tried === undefined) return undefined
    const hasWorkers = hasReached(stage, 'all') || this.#mayRunWorkers()
    return {
      complete: complete[0]?.release,
      tried,
      databases,
      hasWorkers,
      ...(this.#deps.isFenced(this.#saved) && { isFenced: true }),
    }
  }

  /** An entry alone stops no worker, because it can be forged. A member must also announce that deploy as complete. */
  #mayRunWorkers(): boolean {
    const { clock, knowsCluster, numbersOfOthers, completeInCluster } = this.#deps
    this.#hasCheckedCluster ||= knowsCluster() || clock.nowMs() >= this.#startedAtMs + ALONE_MS
    const isReplaced =
      this.#isOutdated() && numbersOfOthers().includes(completeInCluster()?.number ?? 0)
    return this.#hasCheckedCluster && !isReplaced
  }

  #isOutdated(): boolean {
    return (this.#saved.complete[0]?.number ?? 0) < (this.#deps.completeInCluster()?.number ?? 0)
  }

  /**
   * A host that catches up keeps its old number until its old servers are out. Otherwise they would get requests.
   * So does a host that goes back, because the balancers must know that two releases serve.
   */
  #announce(): void {
    const { completeInCluster, hasOldServers, announce } = this.#deps
    const tried = hasReached(this.#lease?.stage, 'servers') ? this.#lease?.deploy : undefined
    const numbers = [this.#saved.complete[0]?.number, tried?.number] as const
    const isCatchingUp = this.announced < (completeInCluster()?.number ?? 0)
    const isGoingBack = this.announced > (numbers[1] ?? numbers[0] ?? 0)
    if (isDeepStrictEqual(numbers, this.#announced)) return
    if ((isCatchingUp || isGoingBack) && hasOldServers()) return
    this.#announced = numbers
    announce(...numbers)
  }

  async #save(change: Partial<SavedApplication>): Promise<void> {
    const next = { ...this.#saved, ...change }
    if (!isDeepStrictEqual(next, this.#saved)) await this.#deps.save(next)
    this.#saved = next
  }
}

/** After a removal, no database runs that a rollback could keep. */
export function bringsDatabases(
  deploy: Deploy,
  { databases = EMPTY_RELEASE }: Pick<SavedApplication, 'databases'>,
): boolean {
  return !deploy.keepsDatabases || deploy.databases !== undefined || databases.startsWith(EMPTY_RELEASE)
}

/**
 * Returns the other complete deploys. A rollback leaves all that came after its target, so the next one goes
 * further back. A return to a release that was left undoes a rollback, and leaves nothing.
 */
export function historyBefore(deploy: Deploy, complete: readonly Deploy[]): Deploy[] {
  const isTarget = ({ release }: Deploy) => releaseNameOf(release) === releaseNameOf(deploy.release)
  const target = complete.find(isTarget)
  const isRollback =
    deploy.keepsDatabases && !deploy.release.startsWith(EMPTY_RELEASE) && !target?.isLeft
  return complete
    .filter(other => !isTarget(other))
    .map(other =>
      isRollback && other.number > (target?.number ?? 0) ? { ...other, isLeft: true } : other,
    )
}
