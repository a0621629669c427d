import { randomBytes } from 'node:crypto'
import tls from 'node:tls'
import { isDeepStrictEqual } from 'node:util'
import { type Deps, messageOf, readRegularFile, shell, sleep } from '../../../base/tools/index.ts'
import { type AcmeAccount, accountOf } from '../account.ts'
import { type Certificate, isSignedBy } from '../certificate.ts'
import { HostState } from '../host-state.ts'
import { makeProblem, OrderError, type OrderProblem } from '../problem.ts'
import type { AcmeSettings } from '../schema.ts'
import {
  type OrderAttempt,
  type SharedHost,
  type AcmeState,
  sharedStateSchema,
} from '../shared-state.ts'
import type { CertificateFiles } from './files.ts'
import type { OrderDeps } from './order.ts'
import { selfCheck } from './self-check.ts'

export interface CertificateStatus {
  readonly host: string
  /** The file for HAProxy. */
  readonly path: string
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
  readonly problem: (OrderProblem & { readonly by: string; readonly retryInMs?: number }) | undefined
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
   * @returns the balancers that were asked. `response` is undefined if a balancer has not answered.
   * `isJoining` is true while this node still looks for its cluster
   */
  readonly askOthers: () => Promise<{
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

/** Loads files into HAProxy, unless they are already loaded. `texts` maps a path to the file's text. */
type UpdateHaproxy = (texts: ReadonlyMap<string, string>) => Promise<void>

const PASS_INTERVAL_MS_MIN = 1_000
const PASS_INTERVAL_MS_MAX = 30_000
const SELF_CHECK_INTERVAL_MS = 10_000
/**
 * Orders wait at most this long for a balancer that does not answer. They wait because that balancer may
 * be ordering the same certificate.
 */
const SILENCE_MS_MAX = 20_000
const CA_BYTES_MAX = 2 ** 20
const RECORDED_MAX = 1_000
const FIRST_ORDER =
  "no earlier certificate is saved. If this line comes at each start, state_dir gets lost: put it on a disk or a named volume. Let's Encrypt signs only five certificates a week for one name"

/**
 * Keeps a valid certificate for each host name, together with the other balancers. There is no leader.
 * Each pass copies newer certificates from the other balancers, saves them, and loads them into HAProxy.
 * If a certificate is still missing or due for renewal, this balancer orders it.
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
  #ordering: { readonly host: string; readonly stop: AbortController; done?: Promise<void> } | undefined
  /** Why this balancer cannot save its files, or give them to HAProxy. */
  #ownProblem: OrderProblem | undefined
  #changedAtMs: number
  #wake = new AbortController()

  constructor(settings: AcmeSettings, deps: CertificatesDeps) {
    this.#deps = deps
    this.#settings = this.#withAccount(settings)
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
    const { files, clock } = this.#deps
    const { directory, ca } = this.#withAccount(settings)
    const added: HostState[] = []
    await files.putDamagedAside(hosts, this.#deps.log)
    for (const host of hosts.filter(host => !this.#states.has(host))) {
      const { certificate, attempt } = await files.read(host)
      added.push(new HostState(host, directory, clock.wallMs(), certificate, attempt))
    }
    for (const state of added) this.#states.set(state.host, state)
    if (added.some(state => state.isDue(clock.wallMs()))) {
      await beforeAsking?.()
      await this.#copyFromOthers(ca)
    }
    if (added.length === 0) return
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
    for (const state of this.#states.values()) {
      state.authority = settings.directory
      if (!hosts.includes(state.host)) this.#states.delete(state.host)
    }
    this.wake()
  }

  /** Tries failed orders again soon, because an operator may have repaired something. */
  requestRetry(): void {
    for (const state of this.#states.values()) state.requestRetry()
    this.wake()
  }

  /** Starts the next pass of `run` without the usual pause. */
  wake(): void {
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
  shareWith(ip: string): AcmeState {
    for (const { host, certificate } of this.#states.values())
      if (certificate) this.#recordOnce(`balancer at ${ip}`, 'read', host, certificate)
    return this.sharedState()
  }

  /** Returns the certificates and order attempts that the other balancers may copy. */
  sharedState(): AcmeState {
    const hosts = [...this.#states.values()].map(({ host, certificate, active, attempt }) => {
      return { host, pem: certificate?.pem, active: active?.fingerprint, attempt }
    })
    const { node, clock } = this.#deps
    return { node, nowMs: clock.wallMs(), ordering: this.#ordering?.host, hosts }
  }

  status(): CertificateStatus[] {
    const { node, files, clock } = this.#deps
    return this.#wantedStates().map(state => {
      const { host, active: certificate } = state
      const others = [...this.#others].filter(([, { hosts }]) =>
        hosts.some(({ active }) => active === certificate?.fingerprint),
      )
      const balancers = certificate === undefined ? [] : [node, ...others.map(([name]) => name)].sort()
      const orderedBy = this.#ordering?.host === host ? node : this.#otherOrdering(host)
      const problem = orderedBy === undefined ? this.#shownProblem(state) : undefined
      const isPending = state.isDue(clock.wallMs()) || certificate !== state.certificate
      const [path, isNew] = [files.pemPath(host), state.isNew(clock.wallMs())]
      return { host, path, certificate, isPending, isNew, balancers, orderedBy, problem }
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
    const problem = state.isDue(clock.wallMs()) ? state.problem(node) : undefined
    return problem && { ...problem, retryInMs: Math.max(0, state.nextOrderMs(node) - clock.wallMs()) }
  }

  async #pass(updateHaproxy: UpdateHaproxy, signal: AbortSignal): Promise<void> {
    const { clock } = this.#deps
    await this.#copyFromOthers()
    if (signal.aborted) return
    const { account, problem: diskProblem } = await this.#save()
    const haproxyProblem = account && (await this.#activate(account, updateHaproxy))
    this.#setOwnProblem(haproxyProblem ?? diskProblem)
    if (account === undefined || diskProblem !== undefined) return
    const due = this.#wantedStates().filter(state => state.isDue(clock.wallMs()))
    await Promise.all(due.map(state => this.#selfCheck(state, account, signal)))
    const next = due.find(state => this.#mayOrder(state))
    if (next === undefined || this.#ordering !== undefined || signal.aborted) return
    this.#ordering = { host: next.host, stop: new AbortController() }
    this.#ordering.done = this.#orderUnlessAnotherDoes(next, account, this.#ordering.stop.signal)
    this.#changedAtMs = clock.nowMs()
  }

  /**
   * Asks the other balancers for their state, and copies newer certificates and order attempts.
   * @param ca the setting `acme.ca`
   */
  async #copyFromOthers(ca = this.#settings.ca): Promise<void> {
    const { clock, askOthers } = this.#deps
    const { asked, isJoining } = await askOthers()
    const ownRoots = ca === undefined ? '' : await readRegularFile(ca, CA_BYTES_MAX).catch(() => '')
    const others = new Map<string, AcmeState>()
    for (const { name, ip, response } of asked) {
      const { data: other } = sharedStateSchema.safeParse(response)
      if (other?.node !== name) continue
      others.set(name, other)
      if (other.ordering !== undefined) this.#changedAtMs = clock.nowMs()
      for (const shared of other.hosts) {
        this.#copyCertificate(shared, `${name} at ${ip}`, ownRoots)
        this.#states.get(shared.host)?.mergeAttempt(shared, clock.wallMs() - other.nowMs)
      }
      this.#remember(other)
    }
    this.#others = others
    for (const state of this.#states.values()) state.correctTimes(clock.wallMs())
    this.#silent = asked.map(({ name }) => name).filter(name => !others.has(name))
    this.#haveAllAnswered = this.#silent.length === 0 && !isJoining
    // Any member can claim to be a balancer, and come and go. So a due order waits only once.
    if (!this.#haveAllAnswered) this.#silentSinceMs ??= clock.nowMs()
    else if (!this.#wantedStates().some(state => this.#isOrderDue(state)))
      this.#silentSinceMs = undefined
  }

  #remember({ node, nowMs, hosts }: AcmeState): void {
    const ends = hosts.flatMap(({ host, active }) => {
      const { certificate, active: own } = this.#states.get(host) ?? {}
      const same = [certificate, own].find(
        known => active !== undefined && known?.fingerprint === active,
      )
      const endsAtMs = same?.endsAtMs ?? this.#lastKnown.get(node)?.endsAtMs.get(host)
      return endsAtMs === undefined ? [] : [[host, endsAtMs] as const]
    })
    if (this.#lastKnown.size >= RECORDED_MAX) this.#lastKnown.clear()
    this.#lastKnown.set(node, { aheadMs: this.#deps.clock.wallMs() - nowMs, endsAtMs: new Map(ends) })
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
    if (!isSignedBy(newer, [own?.pem ?? '', ownRoots, ...tls.rootCertificates])) {
      const refusal = 'no known authority has signed it. If it is yours, add its root to acme.ca'
      return this.#recordOnce(from, 'copy', host, newer, refusal)
    }
    state.certificate = newer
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
   * Saves the certificates, the account and the attempts to the disk, if they have changed. Never
   * throws: the next pass tries again.
   */
  async #save(): Promise<{ account?: AcmeAccount | undefined; problem?: OrderProblem }> {
    const { files } = this.#deps
    const states = [...this.#states.values()]
    let account: AcmeAccount | undefined
    try {
      await files.putDamagedAside(
        states.map(({ host }) => host),
        this.#deps.log,
      )
      const saved = await files.readSecret()
      const known = this.#sharedSecret() ?? saved
      const secret = known ?? randomBytes(32).toString('base64')
      if (known === undefined) await files.saveSecret(secret) // an account must not get lost
      account = accountOf(secret)
      const isOutdated = ({ certificate, authority }: HostState) =>
        certificate !== undefined && certificate.authority !== authority
      const isMoving = saved !== undefined && saved !== secret && states.some(isOutdated)
      this.#formerAccount = isMoving ? accountOf(saved) : undefined
      for (const [path, text] of files.textsFor(account.thumbprint, states))
        await files.write(path, text)
      await files.writePlaceholders(
        states.filter(state => state.certificate === undefined).map(({ host }) => host),
      )
      for (const { host, attempt } of states) await files.saveAttempt(host, attempt)
      if (!isMoving) await files.saveSecret(secret)
      return { account }
    } catch (failure) {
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
        : 'HAProxy has not taken the new certificates'
    this.#changedAtMs = this.#deps.clock.nowMs()
    this.#deps.log.warn({ reason: problem.detail }, `${failed}; trying again`)
  }

  async #selfCheck(state: HostState, { thumbprint }: AcmeAccount, signal: AbortSignal): Promise<void> {
    const { clock } = this.#deps
    if (clock.wallMs() < (state.selfCheckAtMs ?? 0) + SELF_CHECK_INTERVAL_MS) return
    const isWildcard = state.host.startsWith('*.') // the authority checks it in DNS
    const result = isWildcard ? {} : await selfCheck(state.host, thumbprint, clock, signal)
    state.recordSelfCheck(result, clock.wallMs())
  }

  /**
   * Asks the other balancers once more, and orders only if none of them wants to order for the same host
   * name. `#ordering` is already set, so the others can see this balancer's intent. If two balancers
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
    if (mayOrder) this.wake()
  }

  async #order(state: HostState, account: AcmeAccount, signal: AbortSignal): Promise<void> {
    const { files, clock, log, node } = this.#deps
    const { host, certificate: replaces } = state
    const settings = this.#settings
    const attempt = state.beginAttempt(node, clock.wallMs())
    const onOrder = async (order: OrderAttempt['order']) => {
      attempt.order = order
      await files.saveAttempt(host, attempt).catch(() => undefined) // the next pass reports that
    }
    try {
      // Without this file, an agent that crashes could order again and again.
      await files.saveAttempt(host, attempt).catch((cause: unknown) => {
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
      log.info({ host, until: new Date(certificate.endsAtMs).toISOString() }, 'got a certificate')
    } catch (failure) {
      if (signal.aborted) return // the next agent, or another balancer, continues the order
      // `acme-client` throws errors of its own for responses that it does not expect.
      const error =
        failure instanceof OrderError
          ? failure
          : new OrderError('acme-bad-response', messageOf(failure))
      state.recordFailure(attempt, error, clock.wallMs())
      log.warn(
        { host, reason: error.problem.detail },
        `an order has failed; to see more: ${shell`muster why ${host}`}`,
      )
    }
  }

  #mayOrder(state: HostState): boolean {
    if (this.#waitsForResponse() || this.#otherOrdering(state.host) !== undefined) return false
    return this.#isOrderDue(state)
  }

  #isOrderDue(state: HostState): boolean {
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
      .map(state => Math.max(state.certificate?.renewAtMs ?? 0, state.nextOrderMs(node)))
      .filter(atMs => atMs > lastPassAtMs)
      .map(atMs => atMs - clock.wallMs())
    const quietMs = clock.nowMs() - this.#changedAtMs
    const intervalMs = Math.min(PASS_INTERVAL_MS_MAX, quietMs / 2, ...untilOrdersMs)
    return Math.max(PASS_INTERVAL_MS_MIN, intervalMs) + (random.float() - 0.5) * PASS_INTERVAL_MS_MIN
  }

  #wantedStates(): HostState[] {
    return this.#hosts.flatMap(host => this.#states.get(host) ?? [])
  }

  #otherOrdering(host: string): string | undefined {
    return [...this.#others].find(([, { ordering }]) => ordering === host)?.[0]
  }
}
