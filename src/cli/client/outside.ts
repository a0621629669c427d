/** `muster status` and `muster doctor` in an application's folder. They ask each balancer, and visit each domain. */
import { inspect, outsideViewOf, type Visit } from '../../deploy/index.ts'
import { loadApplication } from '../options/application-files.ts'
import { alertsText, headlineText } from '../output/alerts-text.ts'
import { applicationText } from '../output/application-text.ts'
import { printChecks } from '../output/checks-text.ts'
import { EXIT } from '../output/exit.ts'
import { formatOf, type OutputOptions, print, printJson } from '../output/output.ts'
import { formatTable } from '../output/table.ts'

type Options = OutputOptions & { readonly file?: string }

/** @param name the application that the user has typed. @returns false if that is not the folder's own */
export async function showStatus(options: Options, name: string | undefined): Promise<boolean> {
  const [application, format] = [loadApplication(options), formatOf(options)]
  if (application.name !== (name ?? application.name)) return false
  const facts = await inspect(application, false)
  const { visits, ports } = facts
  const { status, source, summary, alerts } = outsideViewOf(facts)
  if (status === undefined) process.exitCode = EXIT.failed
  if (format === 'json') printJson({ ...status, ...source?.volumes, summary, alerts, visits, ports })
  else if (status)
    print(
      applicationText({ ...status, summary, alerts }, Date.now(), source?.volumes, visitsText(visits)),
    )
  else
    print(
      [headlineText(summary), alertsText(alerts, Date.now()), visitsText(visits)]
        .filter(Boolean)
        .join('\n\n'),
    )
  return true
}

export async function showChecks(options: Options): Promise<boolean> {
  const format = formatOf(options)
  const facts = await inspect(loadApplication(options), true)
  const { visits, ports } = facts
  const { source, allAlerts: alerts } = outsideViewOf(facts)
  printChecks({ singlePoints: [], publicMembers: [], data: [], ...source?.checks, alerts }, options, {
    visits,
    ports,
  })
  if (format === 'text' && visits.length > 0) print(`\n${visitsText(visits)}`)
  return true
}

function visitsText(visits: readonly Visit[]): string {
  const rows = visits.map(({ url, ip = '-', host = ip, result }) => [
    url,
    host === ip ? ip : `${ip} (${host})`,
    result,
  ])
  return rows.length === 0 ? '' : formatTable([['DOMAIN', 'LEADS TO', 'THIS COMPUTER GOT'], ...rows])
}
