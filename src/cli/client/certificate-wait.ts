import { apiRequest, type CertificateReport } from '../../cluster/api/index.ts'
import { poll } from '../../base/tools/index.ts'
import { printMessage } from '../output/output.ts'
import { printable } from '../output/table.ts'

const POLL_MS = 300
const WAIT_MS_MAX = 90_000
/**
 * After a failed order of a certificate, the command keeps waiting if the retry is due within this time.
 */
const RETRY_MS_MAX = 10_000

/**
 * Waits for the certificates that are missing or due for renewal, and prints the outcome.
 * @returns false if a certificate was not issued in time. The balancer keeps trying to get it
 */
export async function waitForCertificates(socket: string): Promise<boolean> {
  const read = async () => (await apiRequest(socket, 'GET /v1/status')).balancer?.certificates ?? []
  let awaited = (await read()).filter(({ isPending }) => isPending)
  const names = awaited.map(({ name }) => name)
  if (names.length === 0) return true
  printMessage(printable(`waiting for the certificate of ${names.join(', ')}`))
  const isSettled = async () => {
    awaited = (await read()).filter(({ name }) => names.includes(name))
    return !awaited.some(isExpectedSoon)
  }
  await poll(isSettled, { pauseMs: POLL_MS, timeoutMs: WAIT_MS_MAX })
  for (const { reason } of awaited) printMessage(printable(reason))
  const areValid = awaited.every(({ why, isPending }) => why.code === 'certificate-valid' && !isPending)
  if (!areValid)
    printMessage('the configuration is active, and Muster keeps trying; muster status shows the result')
  return areValid
}

function isExpectedSoon({ isPending, why: { also: problem } }: CertificateReport): boolean {
  if (!isPending) return false
  return problem === undefined || Number(problem['retryInMs'] ?? Infinity) < RETRY_MS_MAX
}
