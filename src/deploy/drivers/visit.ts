/** Requests the application from this computer, as a visitor does. */
import { setTimeout as pause } from 'node:timers/promises'
import {
  alertText,
  formatAddress,
  hostOf,
  messageOf,
  splitDomain,
  textsOf,
} from '../../base/tools/index.ts'
import { LOOP_STATUS, probeSite } from '../../balancer/probes/index.ts'
import type { RequestFor } from '../protocol/operations.ts'
import { closedPortsIn, OUTSIDE_ALERTS, type Visit } from '../plan/outside-view.ts'
import type { Entrance } from '../plan/steps.ts'
import { hostnameOf } from './ssh.ts'
import { probeAndJudge, tryPorts } from './visitor.ts'
import { call, type Work } from './work.ts'

/** A balancer that is alone calls the hook after 30 s, and then the former records must expire. */
const MOVE_MS = 90_000

/**
 * Returns the application's addresses, when their certificates are there. If the domains are new, or if nothing
 * else was to do, it also requests each, and prints the problems. It always tries the ports of several balancers.
 *
 * If a host is missing, it also requests the addresses, because DNS may still lead to that host. Such a request does not
 * change `works`. Otherwise the operator might repeat a good restore, and lose the newer writes.
 */
export async function visitSite(
  entrance: Entrance,
  { isRepeat, lacksHost }: { isRepeat: boolean; lacksHost: boolean },
  work: Work,
): Promise<{ addresses: string[]; works: boolean }> {
  const { balancers, httpPort, httpsPort, awaitsDns } = entrance
  const { fileOption } = work.output.wording
  const host =
    (await hostnameOf(work.connectionTo(balancers[0]?.host ?? '').destination)) ?? entrance.ip
  const addresses = addressesOf(entrance, host)
  const isHttps = addresses.some(address => address.startsWith('https:'))
  const lacksCertificate = isHttps && (await awaitCertificates(entrance, work)) === false
  const advice = lacksCertificate
    ? 'The output above explains why the certificate is missing'
    : `Its domain must resolve to ${host}, and ports ${httpPort} and ${httpsPort} must be open there`
  const untilMs = performance.now() + (awaitsDns && !lacksCertificate ? MOVE_MS : 0)
  const mustWork = isRepeat || entrance.areDomainsNew
  let works = true
  for (const address of mustWork || lacksHost ? addresses : []) {
    const failed = await request(address, addresses, entrance, untilMs, work)
    if (failed === undefined) continue
    // A live site moves to Muster by a deploy first, and a change of DNS afterwards.
    if (
      failed.outcome === 'elsewhere' ||
      (failed.outcome === 'unclear' && failed.status !== undefined)
    ) {
      work.output.say(
        failed.outcome === 'elsewhere'
          ? `note: users of ${address} don't reach these hosts yet, because another server answers at ${failed.ip}. When you are ready, point the domain's DNS records (or your CDN's origin) to ${host}`
          : `note: could not verify that ${address} reaches these hosts: ${failed.result}`,
      )
      continue
    }
    const problem =
      failed.status === undefined
        ? failed.outcome === 'bad' && !lacksCertificate
          ? `${failed.result}. A server accepted the connection, so the application may be hanging. To see why: muster logs`
          : `${failed.result}. ${advice}. To check again: muster ${lacksHost ? 'status' : 'deploy'}`
        : `it answers ${failed.status === LOOP_STATUS ? `with ${failed.result}` : failed.result}. To see why: muster logs`
    work.output.say(`but ${address} does not work from your machine: ${problem}${fileOption}`)
    if (mustWork) works = false
  }
  const tried =
    balancers.length > 1
      ? balancers.map(each => ({ ...each, httpPort, ...(isHttps && { httpsPort }) }))
      : []
  for (const closed of closedPortsIn(await tryPorts(tried))) {
    const texts = textsOf(OUTSIDE_ALERTS['port-closed'], {
      code: 'port-closed',
      node: closed.host,
      ...closed,
    })
    work.output.say(`warning: ${alertText(texts)}`, closed.host)
  }
  return { addresses, works }
}

function addressesOf({ domains, httpPort, httpsPort }: Entrance, ip: string): string[] {
  const all = domains.map(splitDomain)
  // A path is no page for visitors, if the same name has a first page.
  const pages = all.filter(
    ({ host, path }) => path === '' || !all.some(other => other.host === host && other.path === ''),
  )
  return pages.map(({ host, path, isHttps }) => {
    const port = isHttps ? httpsPort : httpPort
    const authority = host === '*' ? formatAddress({ ip, port }) : `${host}:${port}`
    return new URL(`${isHttps ? 'https' : 'http'}://${authority}${path}/`).href
  })
}

/** @returns whether they are valid. Undefined if the balancer does not say */
async function awaitCertificates(
  { balancers, domains, awaitsDns }: Entrance,
  work: Work,
): Promise<boolean | undefined> {
  const [first = '', ...others] = balancers.map(({ host }) => host)
  const waitOn = (host: string, show: 'say' | 'progress') =>
    call(
      work,
      host,
      'certificates',
      { hosts: domains.map(hostOf), awaitsDns },
      { onLine: line => work.output[show](line, host) },
    ).catch(failure => work.output.say(messageOf(failure), host))
  const { areValid } = (await waitOn(first, 'say')) ?? {}
  // DNS may lead to any balancer, and the others get a new certificate a moment later.
  if (areValid) await Promise.all(others.map(other => waitOn(other, 'progress')))
  return areValid
}

/** @returns a failed probe, unless one address of the name works */
async function request(
  address: string,
  all: readonly string[],
  { balancers }: Entrance,
  untilMs: number,
  work: Work,
): Promise<Visit | undefined> {
  const { signal, output } = work
  const sites = all.map(url => ({ url: url.replace(/\/$/, ''), mayWake: false }))
  const askers = balancers.map(
    ({ host }) =>
      (query: RequestFor<'probeLog'>) =>
        call(work, host, 'probeLog', query),
  )
  for (; ; await pause(1_000)) {
    const probes = await probeAndJudge(() => probeSite(address, { sites, signal }), askers)
    if (probes.some(({ outcome }) => outcome === 'good')) return undefined
    const failed = probes.find(({ outcome }) => outcome !== 'skipped')
    if (failed?.isOurs || performance.now() >= untilMs || signal.aborted) return failed
    output.progress(`waiting for the failover hook to move ${address}`)
  }
}
