/** Probes sites and ports from the user's machine, like any other client. */
import { type AskForLogs, verifyProbesAgainstLogs, type Probe } from '../../balancer/probes/index.ts'
import { MARKS_MAX } from '../../balancer/probes/routes.ts'
import type { ProbeLog } from '../../balancer/probes/responses.ts'
import { probePort, systemClock } from '../../base/tools/index.ts'
import type { TriedPort } from '../plan/outside-view.ts'
import type { RequestFor } from '../protocol/operations.ts'

const CONNECT_TIMEOUT_MS = 5_000

/**
 * Probes one site, and checks in the load balancers' logs that the probes arrived there.
 * @param probeLogReaders One function for each load balancer, which queries its probe log.
 */
export async function probeAndVerifyAgainstLogs(
  probe: () => Promise<Probe[]>,
  probeLogReaders: readonly ((query: RequestFor<'probeLog'>) => Promise<ProbeLog>)[],
  hasIpv6: () => Promise<boolean> = async () => false,
): Promise<Probe[]> {
  const startMs = performance.now()
  const probes = await probe()
  const ask: AskForLogs = marks => {
    const query = { marks: marks.slice(0, MARKS_MAX), agoMs: Math.ceil(performance.now() - startMs) }
    return Promise.all(probeLogReaders.map(asker => asker(query).catch(() => undefined)))
  }
  const needsIpv6 = probes.some(({ ip, marks }) => ip?.includes(':') && !marks)
  const options = { ask, clock: systemClock, hasIpv6: needsIpv6 && (await hasIpv6()) }
  return (await verifyProbesAgainstLogs(probes, options)).probes
}

export interface PublicBalancer {
  readonly host: string
  readonly ips: readonly string[]
  readonly httpPort?: number | undefined
  readonly httpsPort?: number | undefined
}

/** Tests whether each load balancer's HTTP and HTTPS ports are open on each of its IP addresses. */
export function probeBalancerPorts(balancers: readonly PublicBalancer[]): Promise<TriedPort[]> {
  const tries = balancers.flatMap(({ host, ips, httpPort, httpsPort }) =>
    ips.flatMap(ip =>
      [httpPort ?? [], httpsPort ?? []].flat().map(async port => {
        const state = await probePort({ ip, port }, port === httpPort, CONNECT_TIMEOUT_MS)
        return { host, ip, port, isHttps: port === httpsPort, isOpen: state !== 'closed' }
      }),
    ),
  )
  return Promise.all(tries)
}
