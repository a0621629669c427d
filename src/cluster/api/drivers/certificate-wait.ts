import { poll, printable } from '../../../base/tools/index.ts'
import type { CertificateReport } from '../responses/certificates.ts'
import { apiRequest } from './client.ts'

const POLL_MS = 300
const NAMES_SHOWN_MAX = 10
const WAIT_MS_MAX = 90_000
/**
 * If ordering a certificate fails, the command keeps waiting as long as the next attempt is due within
 * this time.
 */
const RETRY_MS_MAX = 10_000

/**
 * Waits for the certificates that are missing or due for renewal, and prints the outcome.
 * @param hosts the domains to wait for; by default, all of them
 * @param awaitsDns if true, it also keeps waiting for a domain that has a problem, because its DNS
 *   record is about to change
 * @returns false if a certificate wasn't issued in time. The load balancer keeps trying to obtain it.
 */
export async function waitForCertificates(
  socket: string,
  print: (line: string) => void,
  hosts?: readonly string[],
  awaitsDns = false,
): Promise<boolean> {
  const read = async () => (await apiRequest(socket, 'GET /v1/status')).balancer?.certificates ?? []
  let awaited = (await read()).filter(
    ({ name, isPending }) => isPending && hosts?.includes(name) !== false,
  )
  const names = awaited.map(({ name }) => name)
  if (names.length === 0) return true
  const more =
    names.length > NAMES_SHOWN_MAX ? ` and ${names.length - NAMES_SHOWN_MAX} more domains` : ''
  print(printable(`waiting for a certificate for ${names.slice(0, NAMES_SHOWN_MAX).join(', ')}${more}`))
  const isSettled = async () => {
    awaited = (await read()).filter(({ name }) => names.includes(name))
    return !awaited.some(report => (awaitsDns ? report.isPending : isCertificateExpectedSoon(report)))
  }
  await poll(isSettled, { pauseMs: POLL_MS, timeoutMs: WAIT_MS_MAX })
  const pendingFirst = awaited.toSorted((a, b) => Number(b.isPending) - Number(a.isPending))
  for (const { reason } of pendingFirst.slice(0, NAMES_SHOWN_MAX)) print(printable(reason))
  const areValid = awaited.every(({ why, isPending }) => why.code === 'certificate-valid' && !isPending)
  if (!areValid)
    print(
      'the configuration is active, and Muster keeps trying to get the certificates; run muster status to see the result',
    )
  return areValid
}

function isCertificateExpectedSoon({ isPending, why: { also: problem } }: CertificateReport): boolean {
  if (!isPending) return false
  return problem === undefined || Number(problem['retryInMs'] ?? Infinity) < RETRY_MS_MAX
}
