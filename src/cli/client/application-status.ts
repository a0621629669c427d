/**
 * Implements `muster status` and `muster doctor` when they are run in an application's directory. They
 * query each load balancer, and send a request to each domain from the user's machine.
 */
import type { ApplicationSpec } from '../../application/index.ts'
import { inspectApplication, buildOutsideView, type SiteProbe } from '../../deploy/index.ts'
import { alertsText, headlineText } from '../output/alerts-text.ts'
import { applicationText } from '../output/application-text.ts'
import { printChecks } from '../output/checks-text.ts'
import { EXIT } from '../output/exit.ts'
import { resolveOutputFormat, type OutputOptions, print, printJson } from '../output/output.ts'
import { formatTable } from '../output/table.ts'

export async function showStatus(application: ApplicationSpec, options: OutputOptions): Promise<void> {
  const format = resolveOutputFormat(options)
  const facts = await inspectApplication(application, false)
  const { visits, ports } = facts
  const { status, source, summary, alerts } = buildOutsideView(facts)
  if (status === undefined) process.exitCode = EXIT.failed
  if (format === 'json') printJson({ ...status, ...source?.volumes, summary, alerts, visits, ports })
  else if (status)
    print(
      applicationText(
        { ...status, summary, alerts },
        Date.now(),
        source?.volumes,
        formatDomainChecks(visits),
      ),
    )
  else
    print(
      [headlineText(summary), alertsText(alerts, Date.now()), formatDomainChecks(visits)]
        .filter(Boolean)
        .join('\n\n'),
    )
}

export async function showDoctorChecks(
  application: ApplicationSpec,
  options: OutputOptions,
): Promise<void> {
  const format = resolveOutputFormat(options)
  const facts = await inspectApplication(application, true)
  const { visits, ports } = facts
  const { source, allAlerts: alerts } = buildOutsideView(facts)
  printChecks({ singlePoints: [], publicMembers: [], ...source?.checks, alerts }, options, {
    visits,
    ports,
  })
  if (format === 'text' && visits.length > 0) print(`\n${formatDomainChecks(visits)}`)
}

function formatDomainChecks(visits: readonly SiteProbe[]): string {
  const rows = visits.map(({ url, ip = '-', host = ip, result }) => [
    url,
    host === ip ? ip : `${ip} (${host})`,
    result,
  ])
  return rows.length === 0 ? '' : formatTable([['DOMAIN', 'RESOLVES TO', 'YOUR MACHINE GOT'], ...rows])
}
