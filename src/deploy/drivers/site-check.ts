/** Checks the deployed application by requesting it from the user's machine, like any other client. */
import { setTimeout as pause } from 'node:timers/promises'
import {
  alertText,
  formatAddress,
  hostOf,
  messageOf,
  splitDomain,
  renderAlertTexts,
} from '../../base/tools/index.ts'
import { LOOP_STATUS, probeSite } from '../../balancer/probes/index.ts'
import type { RequestFor } from '../protocol/operations.ts'
import { findClosedPorts, OUTSIDE_ALERTS, type SiteProbe } from '../plan/outside-view.ts'
import type { SiteAccess } from '../plan/steps.ts'
import { resolveSshHostname } from './ssh.ts'
import { probeAndVerifyAgainstLogs, probeBalancerPorts } from './outside-probes.ts'
import { callHost, type CommandContext } from './work.ts'

/**
 * How long to wait for the failover hook to move a domain. A newly started load balancer that finds no
 * other load balancer waits 30 seconds before it calls the hook, and then the old DNS records have to
 * expire.
 */
const FAILOVER_WAIT_MS = 90_000

/**
 * Waits for the application's certificates and returns its URLs. If the domains are new, or if the
 * deploy had nothing else to do (`isRepeat`), it also requests each URL and prints any problems. If
 * there are several load balancers, it always checks that their ports are open.
 *
 * The URLs are also requested if the command ran without one of the hosts (`lacksHost`), because DNS
 * may still resolve to that host. If that is the only reason for the request, a failure is printed but
 * `works` stays true. Otherwise a successful restore would appear to have failed, and the operator
 * might repeat it and lose the data written since the first restore.
 */
export async function checkSiteFromOutside(
  access: SiteAccess,
  { isRepeat, lacksHost: isMissingHost }: { isRepeat: boolean; lacksHost: boolean },
  work: CommandContext,
): Promise<{ addresses: string[]; works: boolean }> {
  const { balancers, httpPort, httpsPort, awaitsDns } = access
  const { fileOption } = work.output.wording
  const host =
    (await resolveSshHostname(work.connectionTo(balancers[0]?.host ?? '').destination)) ?? access.ip
  const addresses = listSiteUrls(access, host)
  const isHttps = addresses.some(address => address.startsWith('https:'))
  const lacksCertificate = isHttps && (await awaitCertificates(access, work)) === false
  const cause = lacksCertificate
    ? 'The output above explains why the certificate is missing'
    : `Its domain must resolve to ${host}, and ports ${httpPort} and ${httpsPort} must be open there`
  const advice = `${cause}. To check again: muster ${isMissingHost ? 'status' : 'deploy'}`
  const untilMs = performance.now() + (awaitsDns && !lacksCertificate ? FAILOVER_WAIT_MS : 0)
  const mustWork = isRepeat || access.areDomainsNew
  let works = true
  for (const address of mustWork || isMissingHost ? addresses : []) {
    const failed = await probeUrl(address, addresses, access, untilMs, work)
    if (failed === undefined) continue
    // If a server outside this cluster may have answered, print a note instead of failing. Such an
    // answer is expected when a live site moves to Muster, because the operator deploys first and
    // changes DNS afterwards.
    const note = describeUnverifiedUrl(address, failed, host)
    if (note !== undefined) {
      work.output.say(`note: ${note}`)
      continue
    }
    const problem = describeFailedProbe(failed, lacksCertificate, advice)
    work.output.say(`but ${address} does not work from your machine: ${problem}${fileOption}`)
    if (mustWork) works = false
  }
  const tried =
    balancers.length > 1
      ? balancers.map(each => ({ ...each, httpPort, ...(isHttps && { httpsPort }) }))
      : []
  for (const closed of findClosedPorts(await probeBalancerPorts(tried))) {
    const texts = renderAlertTexts(OUTSIDE_ALERTS['port-closed'], {
      code: 'port-closed',
      node: closed.host,
      ...closed,
    })
    work.output.say(`warning: ${alertText(texts)}`, closed.host)
  }
  return { addresses, works }
}

function listSiteUrls({ domains, httpPort, httpsPort }: SiteAccess, ip: string): string[] {
  const all = domains.map(splitDomain)
  // Skip an entry with a path if the same domain is also served at its root, because the root is the
  // page that users open.
  const pages = all.filter(
    ({ host, path }) => path === '' || !all.some(other => other.host === host && other.path === ''),
  )
  return pages.map(({ host, path, isHttps }) => {
    const port = isHttps ? httpsPort : httpPort
    const authority = host === '*' ? formatAddress({ ip, port }) : `${host}:${port}`
    return new URL(`${isHttps ? 'https' : 'http'}://${authority}${path}/`).href
  })
}

/**
 * Waits for the load balancers to obtain the certificates.
 * @returns Whether the certificates are valid, or undefined if the first load balancer didn't report a
 *   result.
 */
async function awaitCertificates(
  { balancers, domains, awaitsDns }: SiteAccess,
  work: CommandContext,
): Promise<boolean | undefined> {
  const [first = '', ...others] = balancers.map(({ host }) => host)
  const waitOn = (host: string, show: 'say' | 'progress') =>
    callHost(
      work,
      host,
      'certificates',
      { hosts: domains.map(hostOf), awaitsDns },
      { onLine: line => work.output[show](line, host) },
    ).catch(failure => work.output.say(messageOf(failure), host))
  const { areValid } = (await waitOn(first, 'say')) ?? {}
  // Also wait for the other load balancers, because DNS may resolve to any of them and they receive a
  // new certificate slightly later.
  if (areValid) await Promise.all(others.map(other => waitOn(other, 'progress')))
  return areValid
}

/**
 * Requests a URL, and retries until `untilMs` while the request doesn't reach these hosts.
 * @returns A failed probe, or undefined if the URL works on at least one of the domain's IP addresses.
 */
async function probeUrl(
  address: string,
  allUrls: readonly string[],
  { balancers }: SiteAccess,
  untilMs: number,
  work: CommandContext,
): Promise<SiteProbe | undefined> {
  const { signal, output } = work
  const sites = allUrls.map(url => ({ url: url.replace(/\/$/, ''), mayWake: false }))
  const probeLogReaders = balancers.map(
    ({ host }) =>
      (query: RequestFor<'probeLog'>) =>
        callHost(work, host, 'probeLog', query),
  )
  for (; ; await pause(1_000)) {
    const probes = await probeAndVerifyAgainstLogs(
      () => probeSite(address, { sites, signal }),
      probeLogReaders,
    )
    if (probes.some(({ outcome }) => outcome === 'good')) return undefined
    const failed = probes.find(({ outcome }) => outcome !== 'skipped')
    if (failed?.isOurs || performance.now() >= untilMs || signal.aborted) return failed
    output.progress(`waiting for the failover hook to move ${address}`)
  }
}

/**
 * Describes a probe that was answered, or may have been answered, by a server outside this cluster.
 * @returns Undefined if the probe shows that the URL doesn't work.
 */
function describeUnverifiedUrl(
  address: string,
  { outcome, status, ip, result }: SiteProbe,
  host: string,
): string | undefined {
  if (outcome === 'elsewhere')
    return `users of ${address} don't reach these hosts yet, because another server answers at ${ip}. When you are ready, point the domain's DNS records (or your CDN's origin) to ${host}`
  if (outcome === 'unclear' && status !== undefined)
    return `could not verify that ${address} reaches these hosts: ${result}`
  return undefined
}

/**
 * Describes why a URL doesn't work, and what to do next.
 * @param advice What to tell the operator if the request didn't reach the application.
 */
function describeFailedProbe(
  { outcome, status, result, isTlsFailure }: SiteProbe,
  lacksCertificate: boolean,
  advice: string,
): string {
  if (status !== undefined)
    return `it answers ${status === LOOP_STATUS ? `with ${result}` : result}. To see why: muster logs`
  if (isTlsFailure && !lacksCertificate)
    return `${result}. Check the certificate at that address, which belongs to your CDN if you use one`
  if (outcome === 'bad' && !lacksCertificate)
    return `${result}. A server accepted the connection, so the application may be hanging. To see why: muster logs`
  return `${result}. ${advice}`
}
