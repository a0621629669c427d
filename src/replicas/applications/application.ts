import { isDeepStrictEqual } from 'node:util'
import { type Clock, isPlausibleTime, JobQueue, messageOf } from '../../base/tools/index.ts'
import {
  type ApplicationReport,
  RefusedError,
  type RequestOf,
  type Stage,
} from '../../cluster/api/index.ts'
import { hasReachedStage, type ReleaseSet } from './release-set.ts'
import { type Deploy, EMPTY_RELEASE, releaseNameOf, type SavedApplication } from './schema.ts'

export type LeaseRequest = RequestOf<'POST /internal/lease'>
/** The fields that identify a deploy across the cluster. */
export type DeployId = Pick<Deploy, 'number' | 'release'>

/**
 * A lease expires if the deploy job hasn't renewed it for this long, so that a dead job never leaves a
 * lock behind.
 */
export const LEASE_MS = 30_000
/**
 * How long a lease request waits for its step to finish before it responds that the step is still
 * running. A step can take much longer, because an HAProxy reload alone can take 18 s.
 */
const RESPONSE_DEADLINE_MS = 1_000
/** The maximum age of an offer for which a lease can still be opened. */
const OFFER_MAX_AGE_MS = 3_600_000
const OFFERS_MAX = 8
const COMPLETED_DEPLOYS_MAX = 5
/**
 * After a boot, the maximum time that an application's workers wait for contact with another of its
 * hosts before they start.
 */
const CLUSTER_WAIT_MS = 10_000

/** The interface through which an `Application` accesses the cluster and this host. */
export interface ApplicationDeps {
  readonly clock: Clock
  /**
   * Returns the last completed deploy according to the shared state. Don't trust the result, because
   * any member can forge that entry.
   */
  readonly completeInCluster: () => DeployId | undefined
  readonly setCompleteInCluster: (deploy: DeployId) => Promise<void>
  /** Returns the numbers of the completed deploys that the other members announce. */
  readonly numbersOfOthers: () => readonly number[]
  /**
   * Returns true if another host of the application is alive, and this host has received that host's
   * shared state.
   */
  readonly knowsCluster: () => boolean
  /** Returns true while an instance that still runs with the previous settings is serving requests. */
  readonly hasOldServers: () => boolean
  /**
   * Returns true if this host must stop using its copy of the application's data, because the data is
   * now in use on another host, for example after `muster restore` or a deploy that this host missed.
   */
  readonly isFenced: (saved: SavedApplication) => boolean
  /** Returns true if a live member, which may be this one, announces servers of this deploy. */
  readonly isServed: (number: number) => boolean
  /** Returns true if the first release has restrictions that the second one lacks. */
  readonly addsRestrictions: (release: string, complete: string) => boolean
  /** Returns true if the files of the last completed deploy's release can be read. */
  readonly isReadable: () => boolean
  readonly save: (saved: SavedApplication) => Promise<void>
  /**
   * Activates a release set, or removes the application if `releaseSet` is undefined. The services are
   * updated in the background.
   * @throws if the change couldn't be applied, in which case nothing has changed
   */
  readonly apply: (releaseSet: ReleaseSet | undefined, user: string) => Promise<void>
  readonly announce: (complete: number | undefined, tried: number | undefined) => void
  readonly onComplete: (deploy: Deploy) => void
}

interface Lease {
  readonly deploy: Deploy
  readonly stage: Stage
  readonly tries: readonly string[]
  /** The host that runs the deploy job. */
  readonly node: string
  readonly untilMs: number
  /**
   * True if the last completed deploy's release is unreadable, or couldn't be activated at all. The new
   * release then starts as in a first deploy, so that a deploy can always replace a broken release.
   */
  readonly startsAfresh: boolean
}

/**
 * Decides which release of one application runs on this host (docs/decisions/0054). The host runs the
 * newest release that root installed here and whose deploy has completed. It only runs another release
 * while the deploy job keeps renewing the lease for that release.
 */
export class Application {
  readonly name: string
  readonly #deps: ApplicationDeps
  readonly #queue = new JobQueue()
  /**
   * The step that is in progress for each lease stage. A failed step stays here until a request has
   * received its error.
   */
  readonly #steps = new Map<string, { readonly request: LeaseRequest; readonly end: Promise<void> }>()
  readonly #startedAtMs: number
  #saved: SavedApplication
  /**
   * The current lease. It isn't saved to disk, so a restarted agent goes back to the release of the
   * last completed deploy.
   */
  #lease: Lease | undefined
  /** The last deploy whose lease reached the load balancer's settings, if it added restrictions. */
  #restricting: Deploy | undefined
  #active: ReleaseSet | undefined
  #announced: readonly [complete: number | undefined, tried: number | undefined]
  #hasCheckedCluster: boolean
  #problem: string | undefined

  /** @param active the release set that the agent started with */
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

  /** The number of the deploy whose servers run on this host, or 0 if there is none. */
  get announced(): number {
    return this.#announced[1] ?? this.#announced[0] ?? 0
  }

  get hasLease(): boolean {
    return this.#lease !== undefined
  }

  /**
   * True while a deploy is testing a new release on this host. False during a rollback, including the
   * rollback of a failed deploy.
   */
  get isTryingNewRelease(): boolean {
    return this.#lease !== undefined && this.#lease.deploy.keepsDatabases !== true
  }

  /** The services that this host is testing for the deploy that is in progress. */
  get tries(): readonly string[] {
    return this.#active?.tried?.tries ?? []
  }

  /**
   * The release of the last completed deploy. Undefined while that release isn't active yet, or while
   * its workers aren't allowed to run because this host may have missed a deploy.
   */
  get currentRelease(): string | undefined {
    const { complete, hasWorkers } = this.#active ?? {}
    return hasWorkers === true && complete === this.#saved.complete[0]?.release ? complete : undefined
  }

  /** The release that the deploy in progress replaces. Undefined if there is none that could run. */
  get releaseToReplace(): string | undefined {
    return this.#lease?.startsAfresh ? undefined : this.#saved.complete[0]?.release
  }

  report(): ApplicationReport {
    const { complete, offers } = this.#saved
    const lease = this.#lease && {
      ...this.#lease.deploy,
      stage: this.#lease.stage,
      node: this.#lease.node,
    }
    const inCluster = this.#deps.completeInCluster()
    // The shared state shows a deploy as complete shortly before this host has saved that fact. Don't
    // report the host as outdated in the meantime.
    const isCompleting = inCluster && this.#findOffer(inCluster) && this.#problem === undefined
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
   * Records that root allows this host to run a deploy. If the cluster has already completed that
   * deploy, this host switches to its release.
   * @throws RefusedError if a newer or conflicting deploy exists, or if the deploy's number is too far
   *   in the future
   * @throws any error from switching to the deploy's release
   */
  recordOffer(deploy: Deploy): Promise<void> {
    return this.#queue.run(async () => {
      const { complete, offers } = this.#saved
      const isRival = ({ number, release }: Deploy) =>
        number === deploy.number && release !== deploy.release
      if (deploy.number <= (complete[0]?.number ?? 0) || offers.some(isRival))
        throw new RefusedError(`another deploy of ${this.name} started before this one could`)
      // The deploy number is a timestamp in seconds, which `muster deploy` derives from the clocks and
      // states that all hosts report. Check that it is plausible, because a compromised host could
      // report a time far in the future.
      if (!isPlausibleTime(deploy.number * 1_000, this.#deps.clock.wallMs()))
        throw new RefusedError(
          `the deploy's timestamp (${deploy.number}) is too far ahead of this host's clock`,
        )
      const others = offers.filter(({ number }) => number !== deploy.number)
      await this.#save({ offers: [deploy, ...others].slice(0, OFFERS_MAX) })
      // Unless the host switches to this deploy now, an error concerns the release that it will replace.
      await this.#pass().catch(failure => {
        if (this.#deps.completeInCluster()?.number === deploy.number) throw failure
      })
    })
  }

  /**
   * Opens, renews, advances or closes a lease. Each request carries the full state that the deploy job
   * wants, so requests can safely be lost, repeated or delayed. A renewal takes effect immediately,
   * without waiting for queued work.
   * @returns false if the host is still working on the request, in which case the job repeats it
   * @throws RefusedError if root hasn't offered the deploy, or if another deploy is in progress
   * @throws any error from `runPass`
   */
  async handleLeaseRequest(request: LeaseRequest): Promise<boolean> {
    const { clock } = this.#deps
    const { number, stage } = request
    if (this.#lease?.deploy.number === number)
      this.#lease = { ...this.#lease, untilMs: clock.nowMs() + LEASE_MS }
    const running = this.#steps.get(stage)
    const step =
      running !== undefined && isDeepStrictEqual(running.request, request)
        ? running
        : { request, end: this.#queue.run(() => this.#applyLeaseRequest(request)) }
    this.#steps.set(stage, step)
    const forget = () => this.#steps.get(stage) === step && this.#steps.delete(stage)
    const late = Promise.withResolvers<boolean>()
    const timer = clock.after(RESPONSE_DEADLINE_MS, () => late.resolve(false))
    try {
      return await Promise.race([step.end.then(forget).then(() => true), late.promise])
    } catch (failure) {
      forget()
      throw failure
    } finally {
      timer.cancel()
    }
  }

  /**
   * Activates the release set again after root has replaced a release's file.
   * @throws any error from `runPass`
   */
  reload(): Promise<void> {
    return this.#queue.run(() => {
      this.#active = undefined
      return this.#pass()
    })
  }

  /**
   * Forgets all deploys, because the application no longer uses this host.
   * @throws any error from `runPass`
   */
  forget(): Promise<void> {
    return this.#queue.run(async () => {
      await this.#save({ complete: [], offers: [], databases: undefined })
      this.#lease = undefined
      await this.#pass()
    })
  }

  /**
   * Works out which release set this host should run, and activates it if it isn't active yet. Call
   * this once a second.
   * @throws if the release set can't be activated or the state can't be saved
   */
  runPass(): Promise<void> {
    return this.#queue.run(() => this.#pass())
  }

  async #applyLeaseRequest(request: LeaseRequest): Promise<void> {
    const { number, release, stage } = request
    this.#endExpiredLease()
    const offer = this.#findOffer({ number, release })
    if (stage === 'closed') await this.#withdrawOffer(offer)
    else if (this.#saved.complete[0]?.number !== number) {
      if (offer === undefined)
        throw new RefusedError(`deploy ${number} has not been prepared on this host`)
      if (stage === 'complete') await this.#completeDeploy(offer)
      else this.#openOrAdvanceLease(offer, stage, request)
    }
    // Once the completion of a deploy is saved, it is final. Ignore errors at that stage, so that the
    // job doesn't treat the deploy as failed. Later passes retry the activation.
    await this.#pass().catch(failure => {
      if (stage !== 'complete') throw failure
    })
  }

  async #pass(): Promise<void> {
    const { completeInCluster, setCompleteInCluster, apply } = this.#deps
    try {
      this.#endExpiredLease()
      const inCluster = completeInCluster()
      const offer = inCluster && this.#findOffer(inCluster)
      if (offer !== undefined) await this.#completeDeploy(offer)
      const [localDeploy] = this.#saved.complete
      // If the shared state shows an older deploy than this host has completed, correct the entry. That
      // happens if a member deleted or lowered the entry, or if the cluster key was replaced, which
      // clears the shared state. Ignore write errors, because a malicious member could fill up the
      // shared state, and that must not stop this host from running the right release.
      if (localDeploy !== undefined && localDeploy.number > (inCluster?.number ?? 0))
        await setCompleteInCluster({ number: localDeploy.number, release: localDeploy.release }).catch(
          () => undefined,
        )
      const releaseSet = this.#computeReleaseSet()
      if (!isDeepStrictEqual(releaseSet, this.#active))
        await apply(releaseSet, (this.#lease?.deploy ?? localDeploy)?.user ?? 'deploy')
      this.#active = releaseSet
      this.#announceDeployNumbers()
      this.#problem = undefined
    } catch (failure) {
      this.#problem = messageOf(failure)
      throw failure
    }
  }

  #openOrAdvanceLease(
    deploy: Deploy,
    wanted: Stage,
    { job: node, tries: asked = [] }: LeaseRequest,
  ): void {
    const { clock } = this.#deps
    const open = this.#lease
    if (open !== undefined && open.deploy.number !== deploy.number)
      throw new RefusedError(`a deploy by ${open.deploy.user} is in progress on this host`)
    if (open === undefined && clock.wallMs() > deploy.atMs + OFFER_MAX_AGE_MS)
      throw new RefusedError(
        `deploy ${deploy.number} has expired, because it was prepared on this host more than an hour ago`,
      )
    const stage = open !== undefined && hasReachedStage(open.stage, wanted) ? open.stage : wanted
    // The deploy job only ever adds to `tries`, its list of services to test. A request with a shorter
    // list must therefore be an older one that arrived late, so keep the longer list.
    const tries = open !== undefined && open.tries.length > asked.length ? open.tries : asked
    const startsAfresh = open?.startsAfresh ?? (this.#active === undefined || !this.#deps.isReadable())
    this.#lease = { deploy, stage, tries, node, untilMs: clock.nowMs() + LEASE_MS, startsAfresh }
    this.#hasCheckedCluster = true // the job's request proves that this host is in contact with the cluster
  }

  async #completeDeploy(deploy: Deploy): Promise<void> {
    if (deploy.isForBuild) return // only a forged message would complete a build-only deploy
    await this.#save({
      complete: [deploy, ...computeEarlierDeploys(deploy, this.#saved.complete)].slice(
        0,
        COMPLETED_DEPLOYS_MAX,
      ),
      offers: this.#saved.offers.filter(({ number }) => number > deploy.number),
      ...(changesDatabaseRelease(deploy, this.#saved) && {
        databases: deploy.databases ?? deploy.release,
      }),
    })
    if (this.#lease !== undefined && this.#lease.deploy.number <= deploy.number) this.#lease = undefined
    this.#hasCheckedCluster = true
    this.#deps.onComplete(deploy)
  }

  /**
   * Removes a rejected deploy's offer and lease, so that neither a delayed request nor a forged entry
   * in the shared state can start its release.
   */
  async #withdrawOffer(offer: Deploy | undefined): Promise<void> {
    if (this.#lease?.deploy.number === offer?.number) this.#lease = undefined
    const offers = this.#saved.offers.filter(other => other !== offer)
    // Drop the offer from memory even if saving fails, because a full disk must not block the rollback.
    await this.#save({ offers }).catch(() => undefined)
    this.#saved = { ...this.#saved, offers }
  }

  #endExpiredLease(): void {
    if (this.#deps.clock.nowMs() >= (this.#lease?.untilMs ?? 0)) this.#lease = undefined
  }

  #findOffer({ number, release }: DeployId): Deploy | undefined {
    return this.#saved.offers.find(offer => offer.number === number && offer.release === release)
  }

  #computeReleaseSet(): ReleaseSet | undefined {
    const { databases } = this.#saved
    const { deploy, stage, tries = [] } = this.#lease ?? {}
    const tried =
      deploy && stage && stage !== 'open'
        ? { release: deploy.release, stage, tries, keepsDatabases: deploy.keepsDatabases }
        : undefined
    const complete = this.releaseToReplace
    if (complete === undefined && tried === undefined) return undefined
    const hasWorkers = hasReachedStage(stage, 'all') || this.#mayRunWorkers()
    const { isServed, addsRestrictions } = this.#deps
    if (deploy && tried) {
      if (this.#active?.tried?.release !== tried.release)
        this.#restricting = complete && addsRestrictions(tried.release, complete) ? deploy : undefined
    } else if (this.#restricting?.release === complete || !isServed(this.#restricting?.number ?? -1))
      this.#restricting = undefined
    return {
      complete,
      tried,
      ...(!tried && this.#restricting && { rejected: this.#restricting.release }),
      databases,
      hasWorkers,
      ...(this.#deps.isFenced(this.#saved) && { isFenced: true }),
    }
  }

  /**
   * Returns true if this host may run the application's workers, which must stop if the host has missed
   * a deploy. Because the shared state can be forged, a newer deploy in it only counts as missed if
   * another member also announces that deploy as complete.
   */
  #mayRunWorkers(): boolean {
    const { clock, knowsCluster, numbersOfOthers, completeInCluster } = this.#deps
    this.#hasCheckedCluster ||= knowsCluster() || clock.nowMs() >= this.#startedAtMs + CLUSTER_WAIT_MS
    const isReplaced =
      this.#isOutdated() && numbersOfOthers().includes(completeInCluster()?.number ?? 0)
    return this.#hasCheckedCluster && !isReplaced
  }

  #isOutdated(): boolean {
    return (this.#saved.complete[0]?.number ?? 0) < (this.#deps.completeInCluster()?.number ?? 0)
  }

  /**
   * Announces this host's deploy numbers to the cluster, but delays the announcement in two cases until
   * the replaced servers are out of rotation:
   * - The host is catching up on a missed deploy. With the new number, its outdated servers would get
   *   requests.
   * - The host is rolling back. The load balancers must know that two releases are still serving.
   */
  #announceDeployNumbers(): void {
    const { completeInCluster, hasOldServers, announce } = this.#deps
    const tried = hasReachedStage(this.#lease?.stage, 'servers') ? this.#lease?.deploy : undefined
    const numbers = [this.#saved.complete[0]?.number, tried?.number] as const
    const isCatchingUp = this.announced < (completeInCluster()?.number ?? 0)
    const isRollingBack = this.announced > (numbers[1] ?? numbers[0] ?? 0)
    if (isDeepStrictEqual(numbers, this.#announced)) return
    if ((isCatchingUp || isRollingBack) && hasOldServers()) return
    this.#announced = numbers
    announce(...numbers)
  }

  async #save(change: Partial<SavedApplication>): Promise<void> {
    const next = { ...this.#saved, ...change }
    if (!isDeepStrictEqual(next, this.#saved)) await this.#deps.save(next)
    this.#saved = next
  }
}

/**
 * Returns true if completing the deploy changes the release that the databases run from. A rollback
 * normally keeps the running databases, but it can't if the application was removed before, because no
 * databases are running then.
 */
export function changesDatabaseRelease(
  deploy: Deploy,
  { databases = EMPTY_RELEASE }: Pick<SavedApplication, 'databases'>,
): boolean {
  return !deploy.keepsDatabases || deploy.databases !== undefined || databases.startsWith(EMPTY_RELEASE)
}

/**
 * Returns the deploys that were completed before `deploy`, newest first, except for any deploy of the
 * same release.
 *
 * If `deploy` is a rollback, the deploys that it undoes are marked with `isLeft`, so that the next
 * rollback skips them and goes further back. If `deploy` returns to a release that already has this
 * mark, it is undoing a rollback, so no deploys are marked.
 */
export function computeEarlierDeploys(deploy: Deploy, complete: readonly Deploy[]): Deploy[] {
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
