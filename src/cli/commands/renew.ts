import { hostOf, respellDomain, poll, printable, shell, UsageError } from '../../base/tools/index.ts'
import { apiRequest, type CertificateReport, NotFoundError } from '../../cluster/api/index.ts'
import { type ApiOptions, resolveSocketPath } from '../options/api-options.ts'
import type { CommandSpec } from '../options/command-spec.ts'
import { getInvokingUserName } from '../options/user-name.ts'
import { EXIT } from '../output/exit.ts'
import { printMessage, printMessageOrJson } from '../output/output.ts'

export const command: CommandSpec = {
  options: [],
  notes:
    'Muster renews certificates automatically, so you only need this command to replace one early. ' +
    "The new certificate has a new private key. The old certificate isn't revoked.\n\n" +
    'Exit status 0: this load balancer serves the new certificate. 1: the order failed. 5: timed out. In both cases, Muster keeps trying.',
  examples: ['muster renew shop.example.org', "muster renew '*.example.org'"],
  connection: 'api',
  remote: {},
  run: (options, [domain = '']) => runRenew(options, domain),
}

const POLL = { pauseMs: 300, timeoutMs: 180_000 }
/**
 * The command keeps waiting after a problem if the next attempt is due within this time. Behind NAT, the
 * self-check fails, and delays an order that will succeed by a minute.
 */
const RETRY_MS_MAX = 60_000

async function runRenew(options: ApiOptions, typed: string): Promise<void> {
  const domain = hostOf(respellDomain(typed))
  if (domain === '') throw new UsageError('name a domain, such as shop.example.org')
  const socket = resolveSocketPath(options)
  await apiRequest(socket, 'POST /internal/renew', { domain, user: getInvokingUserName() })
  printMessage(printable(`waiting for a new certificate for ${domain}`))
  const settled = await poll(async () => {
    const report = await readReport(socket, domain)
    return isSettled(report) && report
  }, POLL)
  const report = settled ?? (await readReport(socket, domain))
  printMessageOrJson(options, printable(report.reason), report)
  if (!report.isPending) return
  printMessage(printable(`Muster keeps trying. To see the result, run: ${shell`muster why ${domain}`}`))
  process.exitCode = settled === undefined ? EXIT.timedOut : EXIT.failed
}

async function readReport(socket: string, domain: string): Promise<CertificateReport> {
  const { balancer } = await apiRequest(socket, 'GET /v1/status')
  const report = balancer?.certificates?.find(({ name }) => name === domain)
  if (report === undefined) throw new NotFoundError(`${domain} was removed from this load balancer`)
  return report
}

function isSettled({ isPending, why: { also: problem } }: CertificateReport): boolean {
  if (!isPending) return true
  return problem !== undefined && Number(problem['retryInMs'] ?? Infinity) > RETRY_MS_MAX
}
