import { alertText, isFault, joinNames, printableLines } from '../../base/tools/index.ts'
import { UNENCRYPTED_TRAFFIC_WARNING } from '../../init/sentences.ts'
import type { Checks } from '../../operator/diagnostics/checks.ts'
import { EXIT } from './exit.ts'
import { resolveOutputFormat, type OutputOptions, print, printJson, printMessage } from './output.ts'

export const NEEDS_KEY =
  'other hosts were not asked, because agents can only query each other if they have a cluster key (see muster keygen and cluster.encrypt) and api.peer_port is enabled'

/**
 * Prints the result of `muster doctor`, and sets the exit code to 1 if there is a warning or worse.
 * @param extraFields additional fields for the output of `-o json`
 */
export function printChecks(
  { needsKey, ...checks }: Checks,
  options: OutputOptions,
  extraFields: object = {},
): void {
  const { alerts, singlePoints, publicMembers } = checks
  if (alerts.some(isFault) || publicMembers.length > 0) process.exitCode = EXIT.failed
  if (resolveOutputFormat(options) === 'json') return printJson({ ...checks, ...extraFields })
  const sentences = alerts.map(alert => `${alert.severity}: ${alertText(alert)}`)
  if (publicMembers.length > 0)
    sentences.push(
      `warning: this host reaches ${joinNames(publicMembers)} ${UNENCRYPTED_TRAFFIC_WARNING}`,
    )
  if (sentences.length === 0) sentences.push('The agent found no problems')
  sentences.push(...singlePoints.map(line => `note: ${line}`))
  print(sentences.map(printableLines).join('\n'))
  if (needsKey) printMessage(NEEDS_KEY)
}
