import { apiRequest, type WhyReport } from '../../api/index.ts'
import { type ApiOptions, socketOf } from '../options/api-options.ts'
import { EXIT } from '../output/exit.ts'
import { formatOf, print, printJson } from '../output/output.ts'
import { printableLines, withoutQuoted } from '../output/table.ts'
import type { CommandSpec } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [],
  examples: ['muster doctor'],
  connection: 'api',
  run: runDoctor,
}

/**
 * Prints the findings of `muster why` without the evidence. The exit status is 1 if one of
 * them is a warning.
 */
async function runDoctor(options: ApiOptions): Promise<void> {
  const isJson = formatOf(options) === 'json'
  const { findings, details } = findingsIn(await apiRequest(socketOf(options), 'GET /v1/why'))
  if (isJson) printJson({ findings, details })
  else
    print(withoutQuoted(findings).map(printableLines).join('\n') || 'The agent has found no problems')
  if (details.some(({ isWarning }) => isWarning)) process.exitCode = EXIT.failed
}

/** Returns the findings that need attention, as sentences and with their codes. */
export function findingsIn({ verdict, also }: Pick<WhyReport, 'verdict' | 'also'>) {
  // The finding `missing-setting` is a warning, although its severity is `ok`.
  const details = [verdict, ...also].filter(({ severity, isWarning }) => severity !== 'ok' || isWarning)
  return { findings: details.map(({ sentence }) => sentence), details }
}
