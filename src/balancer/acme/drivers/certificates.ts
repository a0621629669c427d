import { randomBytes, type X509Certificate } from 'node:crypto'
import { setImmediate } from 'node:timers/promises'
import tls from 'node:tls'
import { isDeepStrictEqual } from 'node:util'
import { type Deps, messageOf, readRegularFile, shell, sleep } from '../../../base/tools/index.ts'
import { type AcmeAccount, accountOf } from '../account.ts'
import { authoritiesIn, type Certificate, isSignedBy, shortIdOf } from '../certificate.ts'
import { byUrgency, HostState, isFailedChallenge } from '../host-state.ts'
import { type Applicant, Limits, type LimitWait } from '../limits.ts'
import { makeProblem, OrderError, type OrderProblem } from '../problem.ts'
import { KNOWN_MAX } from '../routes.ts'
import type { AcmeSettings } from '../schema.ts'
import {
  type OrderAttempt,
  type SharedHost,
  type AcmeState,
  sharedStateSchema,
} from '../shared-state.ts'
import type { CertificateFiles, HaproxyTexts } from './files.ts'
import type { OrderDeps } from './order.ts'
import { selfCheck } from './self-check.ts'

export interface CertificateStatus {
  readonly host: string
  /** The certificate that clients get. */
  readonly certificate: Omit<Certificate, 'pem'> | undefined
  /** True if a new certificate must be ordered, or if HAProxy has not loaded the newest one yet. */
  readonly isPending: boolean
  /** True during the usual wait of a new name for its first certificate. */
  readonly isNew: boolean
  /** The balancers that have this certificate. */
  readonly balancers: readonly string[]
  /** The balancer that orders a certificate now. */
  readonly orderedBy: string | undefined
  /**
   * Why there is no newer certificate.
   * `by` is the balancer that had the problem. `retryInMs` is the time until the next order.
   */
  readonly problem:
    | (OrderProblem & { readonly by: string; readonly retryInMs?: number })
    | LimitProblem
    | undefined
}

/** An order waits for a limit of the authority. `until` is the expected time of the order, in ISO 8601. */
interface LimitProblem {
  readonly code: 'acme-limit'
  readonly limit: LimitWait['limit']
  readonly until: string
  readonly retryInMs: number
}

interface CertificatesDeps extends Deps, OrderDeps {
  /** The name of this balancer. */
  readonly node: string
  readonly files: CertificateFiles
  /**
   * The secret from which all balancers derive their shared ACME account. If it is undefined, this
   * balancer creates an account of its own.
   */
  readonly balancerKey: Uint8Array | undefined
  /** Writes a record to the event log. */
  readonly record: (record: {
    actor: string
    command: string
    outcome: string
    refusal?: string
  }) => void
  /**
   * Asks the other balancers for their `sharedState`. Never rejects.
   * @param known the ids of the certificates whose text is not needed
   * @returns the balancers that were asked. `response` is undefined if a balancer has not answered.
   * `isJoining` is true while this node still looks for its cluster
   */
  readonly askOthers: (known: string[]) => Promise<{
    asked: readonly { name: string; ip: string; response: unknown }[]
    isJoining: boolean
  }>
}

/** The facts from the last response of another balancer. They are kept while that balancer is silent. */
export interface LastKnown {
  /** How far this balancer's clock is ahead of the other balancer's clock. Negative if it is behind. */
  readonly aheadMs: number
  /** Maps a host name to the expiry time of the certificate in the other balancer's HAProxy. */
  readonly endsAtMs: ReadonlyMap<string, number>
  readonly isSilent?: boolean
}

/** Gives HAProxy exactly these certificates, unless it has them already. */
type UpdateHaproxy = (texts: HaproxyTexts) => Promise<void>

const PASS_INTERVAL_MS_MIN = 1_000
const PASS_INTERVAL_MS_MAX = 30_000
/** The most self-checks that run at one time. One that gets no response takes 3 to 6 s. */
const SELF_CHECKS_MAX = 64
/** The self-checks that one pass starts, unless an order waits for them. More would make each other time out on a small host. */
const SELF_CHECKS_PER_PASS = 4
/**
 * Orders wait at most this long for a balancer that does not answer. They wait because that balancer may
 * be ordering the same certificate.
 */
const SILENCE_MS_MAX = 20_000
const CA_BYTES_MAX = 2 ** 20
const RECORDED_MAX = 10_000
const FIRST_ORDER =
  "found no saved certificate. If you see this message at every start, state_dir is not persistent: put it on a disk or a named volume, because Let's Encrypt issues only five certificates per week for the same domain"

/**
 * Keeps a valid certificate for each host name, together with the other balancers. There is no leader.
 * Each pass copies newer certificates from the other balancers, saves them, and loads them into HAProxy.
 * If a certificate is still missing or due for renewal, this balancer orders it. The balancers make one
 * order at a time, within the authority's `Limits`.
 */
export class Certificates {
  readonly #deps: CertificatesDeps
  readonly #states = new Map<string, HostState>()
  /**
   * The host names in HAProxy's current configuration. `#states` can also contain the host names of the
   * next configuration.
   */
  #hosts: readonly string[] = []
  #settings: AcmeSettings
  /** The last response of each other balancer. */
  #others: ReadonlyMap<string, AcmeState> = new Map()
  /** Maps each other balancer to its clock offset and to the expiry times of its certificates. */
  readonly #lastKnown = new Map<string, LastKnown>()
  /** When orders began to wait for a balancer that does not answer (`clock.nowMs`). */
  #silentSinceMs: number | undefined
  #haveAllAnswered = true
  /** The ACME account of the previous balancer key. Set while its certificates are still in use. */
  #formerAccount: AcmeAccount | undefined
  /**
   * The IDs of the events that are already in the event log: a certificate was read, copied or refused.
   * These events recur in each pass, but are logged only once.
   */
  readonly #recorded = new Set<string>()
  #silent: readonly string[] = []
  /** The ids of the certificates in the last responses. Those that were not copied are not wanted again. */
  #seen: readonly string[] = []
  #limits: Limits
  /** The names that wait for a limit. */
  #waits: ReadonlyMap<string, LimitWait> = new Map()
  /** The Public Suffix List. It is loaded when the first order is due. */
  #suffixes: typeof import('tldts') | undefined
  #publicRoots: readonly X509Certificate[] | undefined
  readonly #selfChecking = new Set<HostState>()
  /** When a name last got a certificate, in ms since 1970. */
  #lastCertificateMs = 0
  #ordering: (Applicant & { readonly stop: AbortController; done?: Promise<void> }) | undefined
  /** Why this balancer cannot save its files, or give them to HAProxy. */
  #ownProblem: OrderProblem | undefined
  #isDiskChecked = false
  #changedAtMs: number
  #wake = new AbortController()

  constructor(settings: AcmeSettings, deps: CertificatesDeps) {
    this.#deps = deps
    this.#settings = this.#withAccount(settings)
    this.#limits = new Limits(settings.directory)
    this.#changedAtMs = deps.clock.nowMs()
  }

  /**
   * Reads the certificates of new host names from the disk. If a certificate is missing or due for
   * renewal, copies it from the other balancers. Orders nothing. Call this before HAProxy gets the
   * names.
   * @param beforeAsking is awaited before the other balancers are asked
   * @throws the system's error if a file cannot be read
   */
  async prepare(
    hosts: readonly string[],
    settings: AcmeSettings,
    beforeAsking?: () => Promise<void>,
  ): Promise<void> {
    if (hosts.length === 0) return
    const { files, clock, log } = this.#deps
    const { directory, ca } = this.#withAccount(settings)
    this.#distrust()
    this.#limits.merge(await files.readLimits(log).catch(() => undefined), 0)
    const saved = await files.read(
      hosts.filter(host => !this.#states.has(host)),
      log,
    )
    const added = saved.map(
      ({ host, certificate, attempt }) =>
        new HostState(host, directory, clock.wallMs(), certificate, attempt),
    )
    for (const state of added) this.#states.set(state.host, state)
    if (added.some(state => state.isDue(clock.wallMs()))) {
      await beforeAsking?.()
      await this.#copyFromOthers(ca)
    }
    const { problem } = await this.#save()
    if (problem === undefined) for (const state of added) state.active = state.certificate
  }

  /** Sets the host names that HAProxy serves now. Call `prepare` with these names first. */
  configure(hosts: readonly string[], configured: AcmeSettings): void {
    const settings = this.#withAccount(configured)
    const isOrderWanted =
      hosts.includes(this.#ordering?.host ?? '') && isDeepStrictEqual(settings, this.#settings)
    if (!isOrderWanted) this.#ordering?.stop.abort()
    this.#hosts = hosts
    this.#settings = settings
    if (configured.directory !== this.#limits.directory) this.#limits = new Limits(configured.directory)
    const wanted = new Set(hosts)
    for (const state of this.#states.values()) {
      state.authority = settings.directory
      if (!wanted.has(state.host)) this.#states.delete(state.host)
    }
    this.wake()
  }

  /** Tries failed orders again soon, because an operator may have repaired something. */
  requestRetry(): void {
    for (const state of this.#states.values()) state.requestRetry()
    this.wake()
  }

  /** Starts the next pass of `run` without the usual pause. That pass also repairs damaged files. */
  wake(): void {
    this.#distrust()
    this.#passSoon()
  }

  /** Forgets what is known about the disk and about the certificates of other balancers. */
  #distrust(): void {
    this.#seen = []
    this.#isDiskChecked = false
  }

  #passSoon(): void {
    this.#changedAtMs = this.#deps.clock.nowMs()
    this.#wake.abort()
  }

  /** Runs passes until `signal` aborts. Never rejects. */
  async run(updateHaproxy: UpdateHaproxy, signal: AbortSignal): Promise<void> {
    const { clock } = this.#deps
    signal.addEventListener('abort', () => this.wake())
    // In this time, a restarted agent finds its former cluster.
    await sleep(clock, PASS_INTERVAL_MS_MIN, signal).catch(() => undefined)
    while (!signal.aborted) {
      this.#wake = new AbortController()
      const startedAtMs = clock.wallMs()
      if (this.#hosts.length > 0) await this.#pass(updateHaproxy, signal)
      await sleep(clock, this.#passIntervalMs(startedAtMs), this.#wake.signal).catch(() => undefined)
    }
    this.#ordering?.stop.abort()
    await this.#ordering?.done
  }

  /**
   * Returns the `sharedState` for the balancer at `ip`. The event log records once for each certificate
   * that this address has read it, with its private key.
   */
  shareWith(ip: string, known: readonly string[]): AcmeState {
    const shared = this.sharedState(new Set(known))
    for (const { host, pem } of shared.hosts) {
      const certificate = pem === undefined ? undefined : this.#states.get(host)?.certificate
      if (certificate) this.#recordOnce(`balancer at ${ip}`, 'read', host, certificate)
    }
    return shared
  }

  /**
   * Returns the certificates, order attempts and limits that the other balancers may copy.
   * @param known the ids of the certificates whose text is left out
   */
  sharedState(known: ReadonlySet<string> = new Set()): AcmeState {
    const hosts = [...this.#states.values()].map(({ host, certificate, active, attempt }) => {
      const id = certificate && shortIdOf(certificate)
      const pem = known.has(id ?? '') ? undefined : certificate?.pem
      return { host, id, pem, active: active?.fingerprint, attempt }
    })
    const { node, clock } = this.#deps
    const limits = this.#limits.toJSON()
    return { node, nowMs: clock.wallMs(), ordering: this.#ordering?.host, hosts, limits }
  }

  /** The path of the certificate that is in each `bind` line that has the ordered ones. */
  get placeholder(): string {
    return this.#deps.files.placeholder
  }

  get hasHosts(): boolean {
    return this.#hosts.length > 0
  }

  status(): CertificateStatus[] {
    const { node, clock } = this.#deps
    const nowMs = clock.wallMs()
    const others = [...this.#others].map(([name, { hosts, ordering }]) => {
      return { name, ordering, actives: new Set(hosts.map(({ active }) => active)) }
    })
    return this.#wantedStates().map(state => {
      const { host, active: certificate } = state
      const having = others.filter(({ actives }) => actives.has(certificate?.fingerprint))
      const balancers =
        certificate === undefined ? [] : [node, ...having.map(({ name }) => name)].sort()
      const orderedBy =
        this.#ordering?.host === host ? node : others.find(({ ordering }) => ordering === host)?.name
      const problem = orderedBy === undefined ? this.#shownProblem(state) : undefined
      const isPending = state.isDue(nowMs) || certificate !== state.certificate
      const isNew = state.isNew(nowMs, this.#lastCertificateMs)
      return { host, certificate, isPending, isNew, balancers, orderedBy, problem }
    })
  }

  /**
   * Returns the clock offset and the certificates' expiry times of each other balancer, as last seen.
   */
  lastKnown(): [balancer: string, LastKnown][] {
    return [...this.#lastKnown].map(([name, known]) => [
      name,
      { ...known, isSilent: !this.#others.has(name) },
    ])
  }

  /** Returns the balancers that have not answered for a while. They may order the same certificates. */
  silentBalancers(): readonly string[] {
    return this.#hosts.length === 0 || this.#waitsForResponse() ? [] : this.#silent
  }

  #shownProblem(state: HostState): CertificateStatus['problem'] {
    const { node, clock } = this.#deps
    if (this.#ownProblem !== undefined) return { ...this.#ownProblem, by: node }
    if (!state.isDue(clock.wallMs())) return undefined
    const [problem, wait] = [state.problem(node), this.#waits.get(state.host)]
    const untilMs = Math.max(state.nextOrderMs(node), wait?.untilMs ?? 0)
    const retryInMs = Math.max(0, untilMs - clock.wallMs())
    if (problem !== undefined) return { ...problem, retryInMs }
    return (
      wait && {
        code: 'acme-limit',
        limit: wait.limit,
        until: new Date(untilMs).toISOString(),
        retryInMs,
      }
    )
  }

  async #pass(updateHaproxy: UpdateHaproxy, signal: AbortSignal): Promise<void> {
    const { clock } = this.#deps
    await this.#copyFromOthers()
    if (signal.aborted) return
    const { account, problem: diskProblem } = await this.#save()
    const haproxyProblem = account && (await this.#activate(account, updateHaproxy))
    this.#setOwnProblem(haproxyProblem ?? diskProblem)
    if (account === undefined || diskProblem !== undefined) return
    const queue = this.#wantedStates()
      .filter(state => state.isDue(clock.wallMs()))
      .sort(byUrgency)
    if (queue.length > 0) this.#suffixes ??= await import('tldts')
    if (signal.aborted) return
    this.#waits = this.#limits.forecast(
      queue.map(state => this.#applicantOf(state)),
      clock.wallMs(),
    )
    const next = queue.find(state => this.#isOrderDue(state))
    this.#startSelfChecks(queue, next?.isDoubtful !== false, account, signal)
    if (next === undefined) return
    // The authority can need a minute to give up on a wrong name. A later attempt continues that order.
    if (this.#ordering?.isDoubtful && !next.isDoubtful && next.host !== this.#ordering.host)
      this.#ordering.stop.abort()
    if (this.#ordering !== undefined || !this.#mayOrder(next)) return
    this.#ordering = { ...this.#applicantOf(next), stop: new AbortController() }
    this.#ordering.done = this.#orderUnlessAnotherDoes(next, account, this.#ordering.stop.signal)
    this.#changedAtMs = clock.nowMs()
  }

  #applicantOf({ host, isRenewal, isDoubtful }: HostState): Applicant {
    const name = host.replace(/^\*\./, '')
    const domain = this.#suffixes?.getDomain(name, { allowPrivateDomains: true }) ?? name
    return { host, domain, isRenewal, isDoubtful }
  }

  /**
   * Asks the other balancers for their state, and copies newer certificates and order attempts.
   * @param ca the setting `acme.ca`
   */
  async #copyFromOthers(ca = this.#settings.ca): Promise<void> {
    const { clock, askOthers } = this.#deps
    const own = [...this.#states.values()].flatMap(({ certificate }) => certificate ?? [])
    const known = [...new Set([...own.map(shortIdOf), ...this.#seen])].slice(0, KNOWN_MAX)
    const { asked, isJoining } = await askOthers(known)
    const answeredAtMs = clock.wallMs()
    let copies = 0
    const ownRoots = ca === undefined ? '' : await readRegularFile(ca, CA_BYTES_MAX).catch(() => '')
    const others = new Map<string, AcmeState>()
    for (const { name, ip, response } of asked) {
      const { data: other } = sharedStateSchema.safeParse(response)
      if (other?.node !== name) continue
      others.set(name, other)
      const aheadMs = answeredAtMs - other.nowMs
      if (other.ordering !== undefined) this.#changedAtMs = clock.nowMs()
      for (const shared of other.hosts) {
        if (shared.pem !== undefined) {
          this.#copyCertificate(shared, `${name} at ${ip}`, ownRoots)
          if (++copies % 20 === 0) await setImmediate() // 500 certificates take seconds, and gossip must go on
        }
        this.#states.get(shared.host)?.mergeAttempt(shared, aheadMs)
      }
      this.#limits.merge(other.limits, aheadMs)
      this.#remember(other, aheadMs)
    }
    this.#others = others
    this.#seen = [...others.values()].flatMap(({ hosts }) => hosts.flatMap(({ id }) => id ?? []))
    this.#limits.prune(clock.wallMs())
    for (const state of this.#states.values()) state.correctTimes(clock.wallMs())
    this.#silent = asked.map(({ name }) => name).filter(name => !others.has(name))
    this.#haveAllAnswered = this.#silent.length === 0 && !isJoining
    // Any member can claim to be a balancer, and come and go. So a due order waits only once.
    if (!this.#haveAllAnswered) this.#silentSinceMs ??= clock.nowMs()
    else if (!this.#wantedStates().some(state => this.#isPauseOver(state)))
      this.#silentSinceMs = undefined
  }

  #remember({ node, hosts }: AcmeState, aheadMs: number): void {
    const ends = hosts.flatMap(({ host, active }) => {
      const { certificate, active: own } = this.#states.get(host) ?? {}
      const same = [certificate, own].find(
        known => active !== undefined && known?.fingerprint === active,
      )
      const endsAtMs = same?.endsAtMs ?? this.#lastKnown.get(node)?.endsAtMs.get(host)
      return endsAtMs === undefined ? [] : [[host, endsAtMs] as const]
    })
    if (this.#lastKnown.size >= RECORDED_MAX) this.#lastKnown.clear()
    this.#lastKnown.set(node, { aheadMs, endsAtMs: new Map(ends) })
  }

  /**
   * Adopts another balancer's certificate if it is newer and has a trusted signature. Trusted are the
   * public root CAs, the roots in `acme.ca`, and the CAs in the chain of the current certificate.
   */
  #copyCertificate(shared: SharedHost, from: string, ownRoots: string): void {
    const state = this.#states.get(shared.host)
    const newer = state?.newerCertificate(shared)
    if (state === undefined || newer === undefined) return
    const { host, certificate: own } = state
    this.#publicRoots ??= authoritiesIn(tls.rootCertificates)
    if (!isSignedBy(newer, [...authoritiesIn([own?.pem ?? '', ownRoots]), ...this.#publicRoots])) {
      const refusal =
        'it was not signed by a known certificate authority. If you run your own, add its root certificate to acme.ca'
      return this.#recordOnce(from, 'copy', host, newer, refusal)
    }
    state.certificate = newer
    this.#lastCertificateMs = this.#deps.clock.wallMs()
    this.#deps.log.info({ host, from }, 'copied a certificate')
    this.#recordOnce(from, 'copy', host, newer)
  }

  #recordOnce(
    actor: string,
    verb: string,
    host: string,
    certificate: Certificate,
    refusal?: string,
  ): void {
    const outcome = refusal === undefined ? 'done' : `refused: ${refusal}`
    const command = `${verb} certificate ${host} (${certificate.fingerprint.slice(0, 11)}) with its key`
    const id = [actor, verb, certificate.fingerprint, outcome].join()
    if (this.#recorded.has(id)) return
    if (this.#recorded.size >= RECORDED_MAX) this.#recorded.clear()
    this.#recorded.add(id)
    this.#deps.record({ actor, command, outcome, ...(refusal && { refusal }) })
  }

  /**
   * Appends `#` and a short ID of the account to the authority's URL. A new balancer key changes the
   * account, and so the URL. All certificates then seem to come from another authority, and are
   * replaced. This is wanted: anyone who had the old balancer key also has their private keys.
   */
  #withAccount(settings: AcmeSettings): AcmeSettings {
    const secret = this.#sharedSecret()
    if (secret === undefined) return settings
    return {
      ...settings,
      directory: `${settings.directory}#${accountOf(secret).thumbprint.slice(0, 8)}`,
    }
  }

  #sharedSecret(): string | undefined {
    const { balancerKey } = this.#deps
    return balancerKey && Buffer.from(balancerKey).toString('base64')
  }

  /**
   * Saves the certificates, the account, the attempts and the limits to the disk, if they have changed. Never
   * throws: the next pass tries again.
   */
  async #save(): Promise<{ account?: AcmeAccount | undefined; problem?: OrderProblem }> {
    const { files } = this.#deps
    const states = [...this.#states.values()]
    let account: AcmeAccount | undefined
    try {
      if (!this.#isDiskChecked) {
        this.#isDiskChecked = true
        await files.findChanged()
        await files.makeFirstFiles(this.#deps.log)
      }
      const saved = await files.readSecret()
      const known = this.#sharedSecret() ?? saved
      const secret = known ?? randomBytes(32).toString('base64')
      if (known === undefined) await files.saveSecret(secret) // an account must not get lost
      account = accountOf(secret)
      const isOutdated = ({ certificate, authority }: HostState) =>
        certificate !== undefined && certificate.authority !== authority
      const isMoving = saved !== undefined && saved !== secret && states.some(isOutdated)
      this.#formerAccount = isMoving ? accountOf(saved) : undefined
      await files.saveTexts(files.textsFor(account.thumbprint, states))
      await files.saveLimits(this.#limits)
      await files.saveAttempts(states)
      if (!isMoving) await files.saveSecret(secret)
      return { account }
    } catch (failure) {
      this.#isDiskChecked = false
      return { account, problem: makeProblem('acme-disk', messageOf(failure)) }
    }
  }

  /** Gives HAProxy the newest certificates, also those that could not be saved. */
  async #activate(
    { thumbprint }: AcmeAccount,
    updateHaproxy: UpdateHaproxy,
  ): Promise<OrderProblem | undefined> {
    const states = this.#wantedStates()
    const newest = states.map(({ certificate }) => certificate) // an order can end meanwhile
    try {
      await updateHaproxy(this.#deps.files.textsFor(thumbprint, states))
      for (const [index, state] of states.entries()) state.active = newest[index]
      return undefined
    } catch (failure) {
      return makeProblem('acme-not-loaded', messageOf(failure))
    }
  }

  #setOwnProblem(problem: OrderProblem | undefined): void {
    const isNew = problem !== undefined && problem.code !== this.#ownProblem?.code
    this.#ownProblem = problem
    if (!isNew) return
    const failed =
      problem.code === 'acme-disk'
        ? 'cannot save the certificates'
        : 'HAProxy did not load the new certificates'
    this.#changedAtMs = this.#deps.clock.nowMs()
    this.#deps.log.warn({ reason: problem.detail }, `${failed}; trying again`)
  }

  /**
   * Starts the self-checks that have waited longest. No pass waits for them, because a wrong name is slow.
   * @param isUrgent true if no good name is known that could be ordered
   */
  #startSelfChecks(
    queue: readonly HostState[],
    isUrgent: boolean,
    { thumbprint }: AcmeAccount,
    signal: AbortSignal,
  ): void {
    const { clock } = this.#deps
    const check = async (state: HostState) => {
      this.#selfChecking.add(state)
      const isWildcard = state.host.startsWith('*.') // the authority checks it in DNS
      // Node warns if one signal has more than ten listeners.
      const result = isWildcard
        ? {}
        : await selfCheck(state.host, thumbprint, clock, AbortSignal.any([signal]))
      this.#selfChecking.delete(state)
      const [isFirst, wasDoubtful] = [state.selfCheckAtMs === undefined, state.isDoubtful]
      state.recordSelfCheck(result, clock.wallMs())
      const isNews = state.isDoubtful
        ? isFirst && this.#selfChecking.size === 0
        : isFirst || wasDoubtful
      if (isNews && isUrgent) this.#passSoon()
    }
    const next = queue
      .filter(state => state.needsSelfCheck(clock.wallMs()) && !this.#selfChecking.has(state))
      .sort((a, b) => (a.selfCheckAtMs ?? 0) - (b.selfCheckAtMs ?? 0))
    const unchecked = next.filter(state => state.selfCheckAtMs === undefined).length
    const wanted = Math.max(SELF_CHECKS_PER_PASS, isUrgent ? unchecked : 0)
    for (const state of next.slice(0, Math.min(wanted, SELF_CHECKS_MAX - this.#selfChecking.size)))
      void check(state)
  }

  /**
   * Asks the other balancers once more, and orders only if none of them wants to order, too.
   * `#ordering` is already set, so the others can see this balancer's intent. If two balancers
   * both give up, jitter decides which one tries again first. Never rejects.
   */
  async #orderUnlessAnotherDoes(
    state: HostState,
    account: AcmeAccount,
    signal: AbortSignal,
  ): Promise<void> {
    await this.#copyFromOthers()
    const mayOrder = this.#mayOrder(state) && !signal.aborted
    if (mayOrder) await this.#order(state, account, signal)
    this.#ordering = undefined
    if (mayOrder) this.#passSoon()
  }

  async #order(state: HostState, account: AcmeAccount, signal: AbortSignal): Promise<void> {
    const { files, clock, log, node } = this.#deps
    const { host, certificate: replaces } = state
    const settings = this.#settings
    const [limits, applicant] = [this.#limits, this.#applicantOf(state)]
    const attempt = state.beginAttempt(node, clock.wallMs())
    const onOrder = async (order: OrderAttempt['order']) => {
      attempt.order = order
      limits.spend('orders', applicant, clock.wallMs())
      // The next pass reports an error.
      await Promise.allSettled([files.saveAttempts([{ host, attempt }]), files.saveLimits(limits)])
    }
    try {
      // Without this file, an agent that crashes could order again and again.
      await files.saveAttempts([{ host, attempt }]).catch((cause: unknown) => {
        throw new OrderError('acme-disk', messageOf(cause), { cause })
      })
      log.info(
        { host, authority: settings.directory, attempt: attempt.count },
        'ordering a certificate',
      )
      if (replaces === undefined && attempt.count === 1)
        log.info({ host, path: files.pemPath(host) }, FIRST_ORDER)
      const { orderCertificate } = await import('./order.ts')
      const request = {
        host,
        settings,
        account,
        formerAccount: this.#formerAccount,
        replaces,
        earlier: attempt.order,
        onOrder,
      }
      const certificate = await orderCertificate(request, this.#deps, signal)
      state.recordSuccess(certificate)
      this.#lastCertificateMs = clock.wallMs()
      for (const bucket of ['domain', 'name'] as const) limits.spend(bucket, applicant, clock.wallMs())
      log.info({ host, until: new Date(certificate.endsAtMs).toISOString() }, 'got a certificate')
    } catch (failure) {
      if (signal.aborted) return // the next agent, or another balancer, continues the order
      // `acme-client` throws errors of its own for responses that it does not expect.
      const error =
        failure instanceof OrderError
          ? failure
          : new OrderError('acme-bad-response', messageOf(failure))
      state.recordFailure(attempt, error, clock.wallMs())
      if (isFailedChallenge(error.problem)) limits.spend('failures', applicant, clock.wallMs())
      if (error.scope !== undefined && error.retryAfterMs !== undefined)
        limits.pause(error.scope, applicant, clock.wallMs() + error.retryAfterMs)
      log.warn(
        { host, reason: error.problem.detail },
        `a certificate order failed; for details, run: ${shell`muster why ${host}`}`,
      )
    }
  }

  #mayOrder(state: HostState): boolean {
    // With two orders at a time, the balancers would not count each other's orders in their `Limits`.
    const isOtherOrdering = [...this.#others.values()].some(({ ordering }) =>
      this.#states.has(ordering ?? ''),
    )
    return !this.#waitsForResponse() && !isOtherOrdering && this.#isOrderDue(state)
  }

  #isOrderDue(state: HostState): boolean {
    if (!this.#isPauseOver(state) || state.selfCheckAtMs === undefined) return false
    return this.#limits.waitOf(this.#applicantOf(state), this.#deps.clock.wallMs()) === undefined
  }

  #isPauseOver(state: HostState): boolean {
    const { clock, node } = this.#deps
    return state.isDue(clock.wallMs()) && state.nextOrderMs(node) <= clock.wallMs()
  }

  #waitsForResponse(): boolean {
    const sinceMs = this.#haveAllAnswered ? undefined : this.#silentSinceMs
    return sinceMs !== undefined && this.#deps.clock.nowMs() - sinceMs < SILENCE_MS_MAX
  }

  /**
   * Returns the pause before the next pass: half the time since the last change, from 1 s to 30 s. The
   * pause is shorter if an order is due sooner. A jitter of ±0.5 s separates the passes of two
   * balancers.
   * @param lastPassAtMs the wall clock time at which the last pass began. An order may have become due
   * during that pass
   */
  #passIntervalMs(lastPassAtMs: number): number {
    const { clock, random, node } = this.#deps
    const untilOrdersMs = this.#wantedStates()
      .map(state =>
        Math.max(
          state.certificate?.renewAtMs ?? 0,
          state.nextOrderMs(node),
          this.#waits.get(state.host)?.untilMs ?? 0,
        ),
      )
      .filter(atMs => atMs > lastPassAtMs)
      .map(atMs => atMs - clock.wallMs())
    const quietMs = clock.nowMs() - this.#changedAtMs
    const intervalMs = Math.min(PASS_INTERVAL_MS_MAX, quietMs / 2, ...untilOrdersMs)
    return Math.max(PASS_INTERVAL_MS_MIN, intervalMs) + (random.float() - 0.5) * PASS_INTERVAL_MS_MIN
  }

  #wantedStates(): HostState[] {
    return this.#hosts.flatMap(host => this.#states.get(host) ?? [])
  }
}
