/**
 * Describes this load balancer's certificates for `muster status`, `muster why` and `muster doctor`.
 */
import { join } from 'node:path'
import type { Certificates, CertificateStatus } from '../../balancer/acme/index.ts'
import {
  type CertificateAlert,
  type CertificateFault,
  type CertificateMessage,
  isCertificateFault,
} from '../../balancer/acme/sentences.ts'
import type { CertificateReport } from '../../cluster/api/index.ts'
import { type Clock, detectTemporaryStorage } from '../../base/tools/index.ts'
import { reasonFields } from '../../operator/diagnostics/index.ts'
import type { Balancer } from '../../balancer/haproxy/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import { listOtherBalancers } from '../../cluster/tags/index.ts'

interface ReportDeps {
  readonly clock: Clock
  readonly serf: Serf
  /**
   * True if this node can exchange certificates with other load balancers, which requires both a
   * cluster key and a balancer key.
   */
  readonly canShare: boolean
  readonly stateDir: string
  /** Both `certificates` and `balancing` are undefined if this node isn't a load balancer. */
  readonly certificates: Certificates | undefined
  readonly balancing: { readonly balancer: Balancer } | undefined
}

const SAME_ALERTS_MAX = 5
const WARN_BEFORE_MS = 14 * 86_400_000
/**
 * The smallest clock difference between two load balancers that is reported. A smaller difference
 * doesn't affect certificates, and could simply be the result of a slow response.
 */
const CLOCK_DIFFERENCE_MS_MIN = 5 * 60_000

/**
 * Returns a status message for each certificate: first those that Muster orders, then the user's own
 * certificate files that HAProxy has loaded.
 */
export function describeCertificates({
  certificates,
  balancing,
  serf,
  clock,
}: ReportDeps): CertificateMessage[] {
  const aheadMs = computeClockAheadMs({ certificates, serf })
  const node = serf.local().name
  const nowMs = clock.wallMs() - aheadMs
  // If this host's clock is ahead, it may have tried to renew a certificate that isn't due yet. Hide
  // that order's error, because the real problem is the clock.
  const managed = (certificates?.status() ?? []).map(status =>
    aheadMs > 0 && nowMs < (status.certificate?.renewAtMs ?? 0)
      ? { ...status, problem: undefined }
      : status,
  )
  const loaded = balancing?.balancer.certificates()
  const ownFiles = (loaded ?? []).filter(({ path }) => path !== certificates?.placeholder)
  const areUnused = ownFiles.length === loaded?.length
  return [
    ...managed.map(status => {
      const message = describeManagedCertificate(status, nowMs)
      return areUnused ? { ...message, code: 'certificate-unused' as const } : message
    }),
    ...ownFiles.map((file): CertificateMessage => {
      const code = findExpiryAlertCode(file, nowMs) ?? 'certificate-valid'
      const also = code === 'certificate-valid' ? undefined : ({ code: 'certificate-own' } as const)
      return { code, name: file.path, until: toIsoTime(file.endsAtMs), balancers: [node], also }
    }),
  ]
}

export function certificateAlerts(deps: ReportDeps): CertificateAlert[] {
  const { canShare, certificates, serf, stateDir } = deps
  const alerts: CertificateAlert[] = mergeSimilarFaults(
    describeCertificates(deps).filter(isCertificateFault),
  )
  const hasHosts = certificates?.hasHosts === true
  if (hasHosts && !canShare && listOtherBalancers(serf).length > 0)
    alerts.push({ code: 'certificates-without-key' })
  const isOnlyCopy = hasHosts && !(canShare && listOtherBalancers(serf).length > 0)
  const place = isOnlyCopy ? detectTemporaryStorage(join(stateDir, 'certificates')) : undefined
  if (place !== undefined) alerts.push({ code: 'certificates-not-kept', stateDir, place })
  const silent = certificates?.silentBalancers() ?? []
  if (silent.length > 0) alerts.push({ code: 'certificates-unshared', silent })
  return [...alerts, ...otherBalancerAlerts(deps)]
}

/**
 * Merges the faults of many domains into one alert if they have the same code and cause.
 * `muster why NAME` still explains each domain separately.
 */
function mergeSimilarFaults(faults: readonly CertificateFault[]): CertificateFault[] {
  const groups = Map.groupBy(faults, ({ code, also, isNew }) => `${code} ${also?.code ?? isNew}`)
  return [...groups.values()].flatMap(group =>
    group.length > SAME_ALERTS_MAX
      ? [{ ...(group[0] as CertificateFault), others: group.length - 1 }]
      : group,
  )
}

/**
 * Returns an alert for each other load balancer that has one of two problems: its clock differs from
 * this host's clock, or its agent doesn't respond and a certificate that it was last known to serve has
 * expired.
 */
function otherBalancerAlerts(deps: ReportDeps): CertificateAlert[] {
  const node = deps.serf.local().name
  const nowMs = deps.clock.wallMs() - computeClockAheadMs(deps)
  return listOtherBalancerStates(deps).flatMap(
    ([balancer, { aheadMs, endsAtMs, isSilent }]): CertificateAlert[] => {
      if (isSilent) {
        const [host, endMs = 0] = [...endsAtMs].find(([, ms]) => ms <= nowMs) ?? []
        return host === undefined
          ? []
          : [{ code: 'certificate-stale', balancer, host, until: toIsoTime(endMs) }]
      }
      if (Math.abs(aheadMs) < CLOCK_DIFFERENCE_MS_MIN) return []
      const [ahead, behind] = aheadMs > 0 ? [node, balancer] : [balancer, node]
      // Round to whole minutes, because network latency makes each load balancer measure a slightly
      // different value. The alert rounds down, so a difference of one year could otherwise appear as
      // 365 days on one load balancer and as 364 days on the other.
      const differenceMs = Math.round(Math.abs(aheadMs) / 60_000) * 60_000
      return [{ code: 'clock-differs', ahead, behind, differenceMs }]
    },
  )
}

/**
 * Returns how far this host's clock is ahead of the other load balancers that respond. The result is
 * the smallest of the differences, or 0 if that difference is less than `CLOCK_DIFFERENCE_MS_MIN`.
 */
function computeClockAheadMs(deps: Pick<ReportDeps, 'certificates' | 'serf'>): number {
  const answering = listOtherBalancerStates(deps).filter(([, { isSilent }]) => !isSilent)
  const aheadMs = Math.min(...answering.map(([, known]) => known.aheadMs))
  return answering.length > 0 && aheadMs >= CLOCK_DIFFERENCE_MS_MIN ? aheadMs : 0
}

/**
 * Returns the last known state of the other load balancers that are alive or have failed. A load
 * balancer that left the cluster is omitted, because it has stopped its HAProxy.
 */
function listOtherBalancerStates({ certificates, serf }: Pick<ReportDeps, 'certificates' | 'serf'>) {
  const mayServe = (balancer: string) =>
    serf.members().some(({ name, status }) => name === balancer && ['alive', 'failed'].includes(status))
  return (certificates?.lastKnownBalancerStates() ?? []).filter(([balancer]) => mayServe(balancer))
}

function describeManagedCertificate(status: CertificateStatus, nowMs: number): CertificateMessage {
  const { host: name, certificate, balancers, isPending, isNew, orderedBy, problem } = status
  const common = { name, balancers, isPending, orderedBy, also: problem && { ...problem, name } }
  if (certificate === undefined) return { code: 'certificate-missing', isNew, ...common }
  const { endsAtMs, renewAtMs } = certificate
  const code =
    findExpiryAlertCode(certificate, nowMs) ??
    (problem ? 'certificate-not-renewed' : 'certificate-valid')
  return { code, until: toIsoTime(endsAtMs), renewal: toIsoTime(renewAtMs), ...common }
}

/**
 * Returns an alert code if a certificate has expired or will expire soon, and undefined otherwise.
 * "Soon" means within two weeks, or within the last sixth of the certificate's lifetime if that is
 * shorter.
 */
function findExpiryAlertCode(
  { startsAtMs, endsAtMs }: { startsAtMs: number; endsAtMs: number },
  nowMs: number,
) {
  if (nowMs >= endsAtMs) return 'certificate-expired'
  const warnBeforeMs = Math.min(WARN_BEFORE_MS, (endsAtMs - startsAtMs) / 6)
  return nowMs >= endsAtMs - warnBeforeMs ? 'certificate-expires' : undefined
}

export function toCertificateReport(message: CertificateMessage): CertificateReport {
  const { name, until, renewal, balancers, isPending = false } = message
  return { name, until, renewal, balancers, isPending, ...reasonFields(message) }
}

function toIsoTime(ms: number): string {
  return new Date(ms).toISOString()
}
