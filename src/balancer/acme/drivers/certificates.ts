import { randomBytes, type X509Certificate } from 'node:crypto'
import { setImmediate } from 'node:timers/promises'
import tls from 'node:tls'
import { isDeepStrictEqual } from 'node:util'
import { type Deps, messageOf, readTextFileAsync, shell, sleep } from '../../../base/tools/index.ts'
import { type AcmeAccount, deriveAcmeAccount } from '../acme-account.ts'
import {
  parseTrustedCertificates,
  type Certificate,
  isSignedBy,
  toShortFingerprint,
} from '../certificate.ts'
import { byUrgency, HostState, isFailedChallenge } from '../host-state.ts'
import { type CertificateCandidate, Limits, type LimitWait } from '../limits.ts'
import { makeProblem, OrderError, type OrderProblem, type ReportedProblem } from '../problem.ts'
import { KNOWN_CERTIFICATES_MAX } from '../routes.ts'
import type { AcmeSettings } from '../schema.ts'
import {
  type OrderAttempt,
  type SharedHost,
  type AcmeState,
  sharedStateSchema,
} from '../shared-state.ts'
import type { CertificateFiles, HaproxyTexts } from './certificate-files.ts'
import type { OrderDeps } from './order.ts'
import { testHttpChallenge } from './self-check.ts'

export interface CertificateStatus {
  readonly host: string
  /** The certificate that HAProxy currently serves to clients, with its scheduled renewal time. */
  readonly certificate: Omit<Certificate, 'pem'> | undefined
  /** True if a new certificate must be ordered, or if HAProxy has not loaded the newest one yet. */
  readonly isPending: boolean
  /** True while a newly added domain is within the normal waiting time for its first certificate. */
  readonly isNew: boolean
  /** The names of the load balancers that serve this certificate. */
  readonly balancers: readonly string[]
  /** The load balancer that is currently ordering a certificate for this domain, if any. */
  readonly orderedBy: string | undefined
  /**
   * The reason why no newer certificate is available. `by` names the load balancer that had the
   * problem, and `retryInMs` is the time until the next order.
   */
  readonly problem: (ReportedProblem & { readonly retryInMs?: number }) | LimitProblem | undefined
}

/**
 * An order is delayed by one of the certificate authority's rate limits. `until` is the expected time
 * of the order, in ISO 8601 format.
 */
interface LimitProblem {
  readonly code: 'acme-limit'
  readonly limit: LimitWait['limit']
  readonly until: string
  readonly retryInMs: number
}

interface CertificatesDeps extends Deps, OrderDeps {
  /** The name of this load balancer. */
  readonly node: string
  readonly files: CertificateFiles
  /**
   * The secret from which all load balancers derive their shared ACME account. If it is undefined, this
   * load balancer creates its own account.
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
   * Asks the other load balancers for their `sharedState`. Never rejects.
   * @param known The IDs of the certificates whose PEM contents don't need to be sent.
   * @returns The load balancers that were asked, with `response` undefined for any that didn't respond.
   *   `isJoining` is true while this node is still trying to join its cluster.
   */
  readonly askOthers: (known: string[]) => Promise<{
    asked: readonly { name: string; ip: string; response: unknown }[]
    isJoining: boolean
  }>
}

/**
 * What another load balancer reported in its last response. This is kept while that load balancer
 * doesn't respond.
 */
export interface LastPeerReport {
  /**
   * How far this load balancer's clock is ahead of the other load balancer's clock. Negative if it is
   * behind.
   */
  readonly aheadMs: number
  /** Maps each host name to the expiry time of the certificate that the other load balancer serves. */
  readonly endsAtMs: ReadonlyMap<string, number>
  readonly isSilent?: boolean
}

/** Makes HAProxy serve exactly these certificates. Does nothing if HAProxy already has them. */
type UpdateHaproxy = (texts: HaproxyTexts) => Promise<void>

const PASS_INTERVAL_MS_MIN = 1_000
const PASS_INTERVAL_MS_MAX = 30_000
/**
 * The maximum number of concurrent self-checks. In a self-check, the load balancer requests a test
 * challenge from a domain, as the certificate authority would. If there is no response, this takes 3 to
 * 6 seconds.
 */
const SELF_CHECKS_MAX = 64
/**
 * The number of self-checks that one pass starts, unless an order is waiting for them. On a small host,
 * more concurrent checks would cause each other to time out.
 */
const SELF_CHECKS_PER_PASS = 4
/**
 * The longest time that orders wait for a load balancer that doesn't respond. They wait because that
 * load balancer may be ordering the same certificate.
 */
const SILENCE_MS_MAX = 20_000
const CA_BYTES_MAX = 2 ** 20
const RECORDED_MAX = 10_000
const FIRST_ORDER =
  "found no saved certificate. If you see this message at every start, state_dir is not persistent: put it on a disk or a named volume, because Let's Encrypt issues only five certificates per week for the same domain"

/**
 * Maintains a valid certificate for each host name, in cooperation with the other load balancers and
 * without a leader. Each pass copies newer certificates from the other load balancers, saves them, and
 * loads them into HAProxy. If a certificate is still missing or due for renewal, this load balancer
 * orders it. The load balancers place one order at a time, within the certificate authority's rate
 * limits (see `Limits`).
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
  /** The last response from each of the other load balancers. */
  #others: ReadonlyMap<string, AcmeState> = new Map()
  /**
   * Maps each of the other load balancers to its clock offset and the expiry times of its certificates.
   */
  readonly #lastKnown = new Map<string, LastPeerReport>()
  /**
   * The time (from `clock.nowMs`) at which orders began to wait for a load balancer that doesn't
   * respond.
   */
  #silentSinceMs: number | undefined
  #haveAllResponded = true
  /**
   * The ACME account derived from the previous balancer key. It is only set while certificates from
   * that account are still in use.
   */
  #formerAccount: AcmeAccount | undefined
  /**
   * The IDs of the events (a certificate was read, copied or refused) that are already in the event
   * log. These events recur in every pass, but are logged only once.
   */
  readonly #recorded = new Set<string>()
  #silent: readonly string[] = []
  /**
   * The IDs of the certificates in the other load balancers' last responses. These certificates aren't
   * requested again, even if this load balancer decided not to copy them.
   */
  #seenCertificateIds: readonly string[] = []
  #limits: Limits
  /** The domains whose orders are delayed by a rate limit. */
  #waits: ReadonlyMap<string, LimitWait> = new Map()
  /** The Public Suffix List. It is loaded when the first order is due. */
  #suffixes: typeof import('tldts') | undefined
  #publicRoots: readonly X509Certificate[] | undefined
  readonly #selfChecking = new Set<HostState>()
  /** The running round of requests for renewal information. */
  #checkingRenewals: Promise<void> | undefined
  /** The last time that any domain got a certificate, in milliseconds since the Unix epoch. */
  #lastCertificateMs = 0
  #ordering:
    | (CertificateCandidate & { readonly stop: AbortController; done?: Promise<void> })
    | undefined
  /** The reason why this load balancer cannot save its certificate files or load them into HAProxy. */
  #localProblem: OrderProblem | undefined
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
   * Reads the certificates for new host names from disk. If a certificate is missing or due for
   * renewal, tries to copy it from the other load balancers, but never orders it. Call this before
   * adding the host names to HAProxy.
   * @param beforeAsking Awaited before the other load balancers are contacted.
   * @throws The operating system's error if a file cannot be read.
   */
  async prepare(
    hosts: readonly string[],
    settings: AcmeSettings,
    beforeAsking?: () => Promise<void>,
  ): Promise<void> {
    if (hosts.length === 0) return
    const { files, clock, log } = this.#deps
    const { directory, ca } = this.#withAccount(settings)
    this.#invalidateCaches()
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
    if (added.some(state => state.needsNewCertificate(clock.wallMs()))) {
      await beforeAsking?.()
      await this.#copyFromOtherBalancers(ca)
    }
    const { problem } = await this.#saveAccountAndCertificates()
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

  /** Retries failed orders soon, because an operator may have fixed the cause. */
  requestRetry(): void {
    for (const state of this.#states.values()) state.requestRetry()
    this.wake()
  }

  /**
   * Orders a new certificate for `host` soon, even if its renewal isn't due.
   * @returns False if this load balancer doesn't manage a certificate for `host`.
   */
  requestRenewal(host: string): boolean {
    if (!this.#hosts.includes(host)) return false
    this.#states.get(host)?.requestRenewal()
    this.#triggerPass()
    return true
  }

  /** Starts the next pass of `run` without the usual pause. That pass also repairs damaged files. */
  wake(): void {
    this.#invalidateCaches()
    this.#triggerPass()
  }

  /**
   * Makes the next pass check the files on disk again, and request the other load balancers'
   * certificates again.
   */
  #invalidateCaches(): void {
    this.#seenCertificateIds = []
    this.#isDiskChecked = false
  }

  #triggerPass(): void {
    this.#changedAtMs = this.#deps.clock.nowMs()
    this.#wake.abort()
  }

  /** Runs passes until `signal` aborts. Never rejects. */
  async run(updateHaproxy: UpdateHaproxy, signal: AbortSignal): Promise<void> {
    const { clock } = this.#deps
    signal.addEventListener('abort', () => this.wake())
    // Wait before the first pass, so that a restarted agent has time to rejoin its cluster.
    await sleep(clock, PASS_INTERVAL_MS_MIN, signal).catch(() => undefined)
    while (!signal.aborted) {
      this.#wake = new AbortController()
      const startedAtMs = clock.wallMs()
      if (this.#hosts.length > 0) await this.#runPass(updateHaproxy, signal)
      await sleep(clock, this.#passIntervalMs(startedAtMs), this.#wake.signal).catch(() => undefined)
    }
    this.#ordering?.stop.abort()
    await this.#ordering?.done
    await this.#checkingRenewals
  }

  /**
   * Returns the `sharedState` to send to the load balancer at `ip`. The first time that address reads a
   * certificate and its private key, this is recorded in the event log.
   */
  shareStateWithBalancer(ip: string, known: readonly string[]): AcmeState {
    const shared = this.sharedState(new Set(known))
    for (const { host, pem } of shared.hosts) {
      const certificate = pem === undefined ? undefined : this.#states.get(host)?.certificate
      if (certificate) this.#recordKeyAccessOnce(`balancer at ${ip}`, 'read', host, certificate)
    }
    return shared
  }

  /**
   * Returns the certificates, order attempts and rate limit state that the other load balancers may
   * copy.
   * @param known The IDs of the certificates whose PEM contents are omitted.
   */
  sharedState(known: ReadonlySet<string> = new Set()): AcmeState {
    const hosts = [...this.#states.values()].map(({ host, certificate, active, attempt }) => {
      const id = certificate && toShortFingerprint(certificate)
      const pem = known.has(id ?? '') ? undefined : certificate?.pem
      return { host, id, pem, active: active?.fingerprint, attempt }
    })
    const { node, clock } = this.#deps
    const limits = this.#limits.toJSON()
    return { node, nowMs: clock.wallMs(), ordering: this.#ordering?.host, hosts, limits }
  }

  /**
   * The path of the placeholder certificate, which is included in every `bind` line that serves ACME
   * certificates.
   */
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
      const { host, active, renewal } = state
      const certificate = active && { ...active, renewAtMs: renewal?.renewAtMs ?? active.renewAtMs }
      const having = others.filter(({ actives }) => actives.has(certificate?.fingerprint))
      const balancers =
        certificate === undefined ? [] : [node, ...having.map(({ name }) => name)].sort()
      const orderedBy =
        this.#ordering?.host === host ? node : others.find(({ ordering }) => ordering === host)?.name
      const problem = orderedBy === undefined ? this.#findProblemToReport(state) : undefined
      const isPending = state.needsNewCertificate(nowMs) || active !== state.certificate
      const isNew = state.isAwaitingFirstCertificate(nowMs, this.#lastCertificateMs)
      return { host, certificate, isPending, isNew, balancers, orderedBy, problem }
    })
  }

  /**
   * Returns the last known clock offset and certificate expiry times of each of the other load
   * balancers.
   */
  lastKnownBalancerStates(): [balancer: string, LastPeerReport][] {
    return [...this.#lastKnown].map(([name, known]) => [
      name,
      { ...known, isSilent: !this.#others.has(name) },
    ])
  }

  /**
   * Returns the names of the load balancers that haven't responded for a while, and that may therefore
   * order duplicate certificates.
   */
  silentBalancers(): readonly string[] {
    return this.#hosts.length === 0 || this.#isWaitingForOtherBalancers() ? [] : this.#silent
  }

  #findProblemToReport(state: HostState): CertificateStatus['problem'] {
    const { node, clock } = this.#deps
    if (this.#localProblem !== undefined) return { ...this.#localProblem, by: node }
    if (!state.needsNewCertificate(clock.wallMs())) return undefined
    const problem = state.problem(node)
    const wait = this.#waits.get(state.host)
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

  async #runPass(updateHaproxy: UpdateHaproxy, signal: AbortSignal): Promise<void> {
    const { clock } = this.#deps
    await this.#copyFromOtherBalancers()
    if (signal.aborted) return
    const { account, problem: diskProblem } = await this.#saveAccountAndCertificates()
    const haproxyProblem = account && (await this.#loadIntoHaproxy(account, updateHaproxy))
    this.#setLocalProblem(haproxyProblem ?? diskProblem)
    if (account === undefined || diskProblem !== undefined) return
    this.#checkingRenewals ??= this.#checkRenewalInfo(signal).finally(() => {
      this.#checkingRenewals = undefined
    })
    const queue = this.#wantedStates()
      .filter(state => state.needsNewCertificate(clock.wallMs()))
      .sort(byUrgency)
    if (queue.length > 0) this.#suffixes ??= await import('tldts')
    if (signal.aborted) return
    this.#waits = this.#limits.predictWaits(
      queue.map(state => this.#toCertificateCandidate(state)),
      clock.wallMs(),
    )
    const next = queue.find(state => this.#isOrderDue(state))
    this.#startSelfChecks(queue, next?.isLikelyToFail !== false, account, signal)
    if (next === undefined) return
    // If the running order is likely to fail and the next domain's order is likely to succeed, abort
    // the running order, because the certificate authority can take a minute to give up on a
    // misconfigured domain. A later attempt resumes the aborted order.
    if (this.#ordering?.isLikelyToFail && !next.isLikelyToFail && next.host !== this.#ordering.host)
      this.#ordering.stop.abort()
    if (this.#ordering !== undefined || !this.#mayOrder(next)) return
    this.#ordering = { ...this.#toCertificateCandidate(next), stop: new AbortController() }
    this.#ordering.done = this.#orderUnlessAnotherDoes(next, account, this.#ordering.stop.signal)
    this.#changedAtMs = clock.nowMs()
  }

  /**
   * Asks the certificate authority for the renewal information that is out of date. The pass doesn't
   * wait for the responses, so that a slow authority can't delay the copying of certificates.
   */
  async #checkRenewalInfo(signal: AbortSignal): Promise<void> {
    const { clock, log } = this.#deps
    const settings = this.#settings
    const due = this.#wantedStates().filter(state => state.renewal?.needsCheck(clock.wallMs()))
    if (due.length === 0) return
    const reader = new (await import('./renewal-info.ts')).RenewalInfoReader(settings, clock, signal)
    const reasons: string[] = []
    for (const state of due) {
      const { host, renewal } = state
      const { renewalId, authority } = renewal?.certificate ?? {}
      if (renewal === undefined || renewalId === undefined || authority !== settings.directory) continue
      const check = await reader.check(renewalId)
      if (signal.aborted) return
      const beforeMs = renewal.renewAtMs
      renewal.recordCheck(check, clock.wallMs())
      if (check.kind === 'failed') reasons.push(check.reason)
      if (check.kind !== 'window' || renewal.renewAtMs === beforeMs) continue
      const renewAt = new Date(renewal.renewAtMs).toISOString()
      const { explanation } = check
      log.info({ host, renewAt, explanation }, 'the certificate authority suggested a renewal time')
      if (state.needsNewCertificate(clock.wallMs())) this.#triggerPass()
    }
    if (reasons.length > 0)
      log.warn(
        { certificates: reasons.length, reason: reasons[0] },
        'cannot get renewal information from the certificate authority; keeping the scheduled renewal times',
      )
  }

  #toCertificateCandidate({ host, isRenewal, isLikelyToFail }: HostState): CertificateCandidate {
    const name = host.replace(/^\*\./, '')
    const domain = this.#suffixes?.getDomain(name, { allowPrivateDomains: true }) ?? name
    return { host, domain, isRenewal, isLikelyToFail }
  }

  /**
   * Asks the other load balancers for their state, and copies their newer certificates and order
   * attempts.
   * @param ca The value of the `acme.ca` setting.
   */
  async #copyFromOtherBalancers(ca = this.#settings.ca): Promise<void> {
    const { clock, askOthers } = this.#deps
    const own = [...this.#states.values()].flatMap(({ certificate }) => certificate ?? [])
    const known = [...new Set([...own.map(toShortFingerprint), ...this.#seenCertificateIds])].slice(
      0,
      KNOWN_CERTIFICATES_MAX,
    )
    const { asked, isJoining } = await askOthers(known)
    const answeredAtMs = clock.wallMs()
    let copies = 0
    const ownRoots = ca === undefined ? '' : await readTextFileAsync(ca, CA_BYTES_MAX).catch(() => '')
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
          // Yield so that gossip keeps running, because copying 500 certificates takes seconds.
          if (++copies % 20 === 0) await setImmediate()
        }
        this.#states.get(shared.host)?.mergeAttempt(shared, aheadMs)
      }
      this.#limits.merge(other.limits, aheadMs)
      this.#rememberOtherBalancerState(other, aheadMs)
    }
    this.#others = others
    this.#seenCertificateIds = [...others.values()].flatMap(({ hosts }) =>
      hosts.flatMap(({ id }) => id ?? []),
    )
    this.#limits.prune(clock.wallMs())
    for (const state of this.#states.values()) state.clampFutureTimes(clock.wallMs())
    this.#silent = asked.map(({ name }) => name).filter(name => !others.has(name))
    this.#haveAllResponded = this.#silent.length === 0 && !isJoining
    // Orders wait a limited time for a load balancer that doesn't respond. Don't reset that timer while
    // an order is due, because a malicious member that claims to be a load balancer could otherwise
    // delay the order forever by repeatedly appearing and disappearing.
    if (!this.#haveAllResponded) this.#silentSinceMs ??= clock.nowMs()
    else if (!this.#wantedStates().some(state => this.#isDueAndPastBackoff(state)))
      this.#silentSinceMs = undefined
  }

  /** Stores another load balancer's clock offset and certificate expiry times in `#lastKnown`. */
  #rememberOtherBalancerState({ node, hosts }: AcmeState, aheadMs: number): void {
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
   * Adopts another load balancer's certificate if it is newer and was signed by a trusted authority.
   * The trusted authorities are the public root CAs, the roots in `acme.ca`, and the CAs in the current
   * certificate's chain.
   */
  #copyCertificate(shared: SharedHost, from: string, ownRoots: string): void {
    const state = this.#states.get(shared.host)
    const newer = state?.findNewerCertificate(shared)
    if (state === undefined || newer === undefined) return
    const { host, certificate: own } = state
    this.#publicRoots ??= parseTrustedCertificates(tls.rootCertificates)
    if (
      !isSignedBy(newer, [
        ...parseTrustedCertificates([own?.pem ?? '', ownRoots]),
        ...this.#publicRoots,
      ])
    ) {
      const refusal =
        'it was not signed by a known certificate authority. If you run your own, add its root certificate to acme.ca'
      return this.#recordKeyAccessOnce(from, 'copy', host, newer, refusal)
    }
    state.recordCertificate(newer, this.#deps.clock.wallMs())
    this.#lastCertificateMs = this.#deps.clock.wallMs()
    this.#deps.log.info({ host, from }, 'copied a certificate')
    this.#recordKeyAccessOnce(from, 'copy', host, newer)
  }

  #recordKeyAccessOnce(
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
   * Returns the settings with `#` and a short account ID appended to the certificate authority's URL. A
   * new balancer key changes the account and therefore the URL, so all certificates appear to come from
   * a different authority and are replaced. This is intentional, because anyone who had the old
   * balancer key could also have read the certificates' private keys.
   */
  #withAccount(settings: AcmeSettings): AcmeSettings {
    const secret = this.#sharedSecret()
    if (secret === undefined) return settings
    return {
      ...settings,
      directory: `${settings.directory}#${deriveAcmeAccount(secret).thumbprint.slice(0, 8)}`,
    }
  }

  #sharedSecret(): string | undefined {
    const { balancerKey } = this.#deps
    return balancerKey && Buffer.from(balancerKey).toString('base64')
  }

  /**
   * Saves the certificates, the account, the order attempts and the rate limit state to disk, if they
   * changed. A failure is returned as `problem` instead of being thrown, and the next pass tries again.
   */
  async #saveAccountAndCertificates(): Promise<{
    account?: AcmeAccount | undefined
    problem?: OrderProblem
  }> {
    const { files } = this.#deps
    const states = [...this.#states.values()]
    let account: AcmeAccount | undefined
    try {
      if (!this.#isDiskChecked) {
        this.#isDiskChecked = true
        await files.forgetChangedFiles()
        await files.createInitialFiles(this.#deps.log)
      }
      const saved = await files.readAccountSecret()
      const known = this.#sharedSecret() ?? saved
      const secret = known ?? randomBytes(32).toString('base64')
      // Save a newly generated secret before using it, because the account that is derived from it
      // would otherwise be lost in a crash.
      if (known === undefined) await files.saveSecret(secret)
      account = deriveAcmeAccount(secret)
      const isOutdated = ({ certificate, authority }: HostState) =>
        certificate !== undefined && certificate.authority !== authority
      const isMoving = saved !== undefined && saved !== secret && states.some(isOutdated)
      this.#formerAccount = isMoving ? deriveAcmeAccount(saved) : undefined
      await files.saveHaproxyFiles(files.buildHaproxyTexts(account.thumbprint, states))
      await files.saveLimits(this.#limits)
      await files.saveAttempts(states)
      if (!isMoving) await files.saveSecret(secret)
      return { account }
    } catch (failure) {
      this.#isDiskChecked = false
      return { account, problem: makeProblem('acme-disk', messageOf(failure)) }
    }
  }

  /** Loads the newest certificates into HAProxy, including any that could not be saved to disk. */
  async #loadIntoHaproxy(
    { thumbprint }: AcmeAccount,
    updateHaproxy: UpdateHaproxy,
  ): Promise<OrderProblem | undefined> {
    const states = this.#wantedStates()
    // Take a copy of the list before updating HAProxy, because an order can complete during the update
    // and change a domain's certificate.
    const newest = states.map(({ certificate }) => certificate)
    try {
      await updateHaproxy(this.#deps.files.buildHaproxyTexts(thumbprint, states))
      for (const [index, state] of states.entries()) state.active = newest[index]
      return undefined
    } catch (failure) {
      return makeProblem('acme-not-loaded', messageOf(failure))
    }
  }

  #setLocalProblem(problem: OrderProblem | undefined): void {
    const isNew = problem !== undefined && problem.code !== this.#localProblem?.code
    this.#localProblem = problem
    if (!isNew) return
    const failed =
      problem.code === 'acme-disk'
        ? 'cannot save the certificates'
        : 'HAProxy did not load the new certificates'
    this.#changedAtMs = this.#deps.clock.nowMs()
    this.#deps.log.warn({ reason: problem.detail }, `${failed}; trying again`)
  }

  /**
   * Starts self-checks for the domains that have waited longest for one. A self-check tests a domain's
   * HTTP challenge the way the certificate authority will. The pass doesn't wait for the results,
   * because checking a misconfigured domain is slow.
   * @param isUrgent True if no order can be placed now, or if the next order is likely to fail. In that
   *   case, more self-checks may start at once.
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
      // A wildcard domain needs no HTTP self-check, because the certificate authority validates it
      // through DNS.
      const isWildcard = state.host.startsWith('*.')
      // Wrap the signal, because Node prints a warning if one signal has more than ten listeners.
      const result = isWildcard
        ? {}
        : await testHttpChallenge(state.host, thumbprint, clock, AbortSignal.any([signal]))
      this.#selfChecking.delete(state)
      const isFirst = state.selfCheckAtMs === undefined
      const wasLikelyToFail = state.isLikelyToFail
      state.recordSelfCheck(result, clock.wallMs())
      const isNews = state.isLikelyToFail
        ? isFirst && this.#selfChecking.size === 0
        : isFirst || wasLikelyToFail
      if (isNews && isUrgent) this.#triggerPass()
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
   * Asks the other load balancers once more, and orders the certificate only if none of them is also
   * about to order. `#ordering` is already set, so that the others can see this load balancer's intent.
   * If two load balancers both back off, jitter decides which one retries first. Never rejects.
   */
  async #orderUnlessAnotherDoes(
    state: HostState,
    account: AcmeAccount,
    signal: AbortSignal,
  ): Promise<void> {
    await this.#copyFromOtherBalancers()
    const mayOrder = this.#mayOrder(state) && !signal.aborted
    if (mayOrder) await this.#order(state, account, signal)
    this.#ordering = undefined
    if (mayOrder) this.#triggerPass()
  }

  async #order(state: HostState, account: AcmeAccount, signal: AbortSignal): Promise<void> {
    const { files, clock, log, node } = this.#deps
    const { host, certificate: replaces } = state
    const settings = this.#settings
    const limits = this.#limits
    const applicant = this.#toCertificateCandidate(state)
    const attempt = state.beginAttempt(node, clock.wallMs())
    const onOrder = async (order: OrderAttempt['order']) => {
      attempt.order = order
      limits.takeToken('orders', applicant, clock.wallMs())
      // A failure to save is ignored here, because the next pass saves again and reports the error.
      await Promise.allSettled([files.saveAttempts([{ host, attempt }]), files.saveLimits(limits)])
    }
    try {
      // Save the attempt before ordering, so that an agent that keeps crashing doesn't place a new
      // order after every restart.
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
        dueAtMs: state.renewal?.renewAtMs,
        earlier: attempt.order,
        onOrder,
      }
      const certificate = await orderCertificate(request, this.#deps, signal)
      state.recordCertificate(certificate, clock.wallMs())
      this.#lastCertificateMs = clock.wallMs()
      for (const bucket of ['domain', 'name'] as const)
        limits.takeToken(bucket, applicant, clock.wallMs())
      log.info({ host, until: new Date(certificate.endsAtMs).toISOString() }, 'got a certificate')
    } catch (failure) {
      if (signal.aborted) return // the next agent or another load balancer resumes the order
      // `acme-client` throws its own error types for unexpected responses.
      const error =
        failure instanceof OrderError
          ? failure
          : new OrderError('acme-bad-response', messageOf(failure))
      state.recordFailure(attempt, error, clock.wallMs())
      if (isFailedChallenge(error.problem)) limits.takeToken('failures', applicant, clock.wallMs())
      if (error.scope !== undefined && error.retryAfterMs !== undefined)
        limits.pause(error.scope, applicant, clock.wallMs() + error.retryAfterMs)
      log.warn(
        { host, reason: error.problem.detail },
        `a certificate order failed; for details, run: ${shell`muster why ${host}`}`,
      )
    }
  }

  #mayOrder(state: HostState): boolean {
    // Only one load balancer orders at a time. They share the certificate authority's rate limits, and
    // if two ordered at once, neither would count the other's order against those limits.
    const isOtherOrdering = [...this.#others.values()].some(({ ordering }) =>
      this.#states.has(ordering ?? ''),
    )
    return !this.#isWaitingForOtherBalancers() && !isOtherOrdering && this.#isOrderDue(state)
  }

  #isOrderDue(state: HostState): boolean {
    if (!this.#isDueAndPastBackoff(state) || state.selfCheckAtMs === undefined) return false
    return (
      this.#limits.findLongestWait(this.#toCertificateCandidate(state), this.#deps.clock.wallMs()) ===
      undefined
    )
  }

  /**
   * Returns true if the domain needs a new certificate, and the delay after its last order attempt has
   * passed.
   */
  #isDueAndPastBackoff(state: HostState): boolean {
    const { clock, node } = this.#deps
    return state.needsNewCertificate(clock.wallMs()) && state.nextOrderMs(node) <= clock.wallMs()
  }

  #isWaitingForOtherBalancers(): boolean {
    const sinceMs = this.#haveAllResponded ? undefined : this.#silentSinceMs
    return sinceMs !== undefined && this.#deps.clock.nowMs() - sinceMs < SILENCE_MS_MAX
  }

  /**
   * Returns the delay before the next pass, which is half the time since the last change, clamped to
   * between 1 and 30 seconds. The delay is shorter if an order is due sooner. A jitter of ±0.5 seconds
   * keeps the passes of different load balancers apart.
   * @param lastPassAtMs The wall clock time at which the last pass began. It is needed because an order
   *   may have become due during that pass.
   */
  #passIntervalMs(lastPassAtMs: number): number {
    const { clock, random, node } = this.#deps
    const untilOrdersMs = this.#wantedStates()
      .map(state =>
        Math.max(
          state.renewal?.renewAtMs ?? 0,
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
