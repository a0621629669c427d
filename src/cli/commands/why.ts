import {
  apiRequest,
  type WhyEvidence,
  type WhyFact,
  buildWhyLines,
  type WhyReport,
} from '../../cluster/api/index.ts'
import { formatAge, isFault, printable } from '../../base/tools/index.ts'
import { resolveHostName } from '../client/member-name.ts'
import { type ApiOptions, resolveSocketPath } from '../options/api-options.ts'
import { joinNames } from '../output/drain-text.ts'
import { EXIT } from '../output/exit.ts'
import {
  formatFailedRequests,
  formatFailuresTitle,
  formatSlowRequests,
} from '../output/failures-text.ts'
import { NEEDS_KEY } from '../output/checks-text.ts'
import { historyTable } from './history.ts'
import { resolveOutputFormat, print, printJson, printMessage } from '../output/output.ts'
import { formatTable } from '../output/table.ts'
import type { CommandSpec } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [],
  notes:
    'You can name a member, server, service, pool, address, host, container or Compose service. Without a name, the command reports everything that is wrong.\n\n' +
    'Exit status 0: there are no warnings. ' +
    '1: something is wrong, or the name is unknown.',
  examples: ['muster why web-2', 'muster why 10.0.0.7:3000'],
  connection: 'api',
  remote: { takesService: true },
  run: async (options, [name]) =>
    runWhy(await resolveHostName(options, name, { acceptsServices: true }), options),
}

const FAILURES_SHOWN = 10

/**
 * Prints the result of `muster why`: a one-sentence explanation, followed by the evidence. The exit
 * status is 1 if something is wrong.
 * @param what a name or an address. Defaults to this node
 */
async function runWhy(what: string | undefined, options: ApiOptions): Promise<void> {
  const isJson = resolveOutputFormat(options) === 'json'
  const query = what === undefined ? {} : { what }
  const report = await apiRequest(resolveSocketPath(options), 'GET /v1/why', query)
  if (report.isGone === true || report.alerts.some(isFault)) process.exitCode = EXIT.failed
  if (isJson) return printJson(report)
  print(whyText(report, Date.now()))
  if (report.needsKey === true) printMessage(NEEDS_KEY)
  if (report.silent.length > 0) printMessage(`no response from ${joinNames(report.silent)}`)
}

/** Formats the output of `muster why`: first the reason, then the facts. */
export function whyText(report: WhyReport, nowMs: number): string {
  const { failures = [], evidence, records } = report
  const [answer, ...also] = buildWhyLines(report)
  const parts = [printable(answer?.text ?? '')]
  // Faults are marked with `-`, and all other lines with `+`.
  const others = also.map(line => `  ${line.isFault ? '-' : '+'} ${printable(line.text)}`)
  if (others.length > 0) parts.push(['and also:', ...others].join('\n'))
  for (const list of failures) {
    if (list.failed > 0)
      parts.push(
        [`${formatFailuresTitle(list)}:`, ...formatFailedRequests(list, FAILURES_SHOWN)].join('\n  '),
      )
    if (list.slow !== undefined) parts.push(formatSlowRequests(list, FAILURES_SHOWN).join('\n  '))
  }
  parts.push(...evidence.map(evidenceText))
  if (records.length > 0) parts.push(historyTable(records, nowMs))
  return parts.join('\n\n')
}

function evidenceText({ from, about, seenBy, facts }: WhyEvidence): string {
  const rows = Object.entries(facts).flatMap(([key, fact]) =>
    factLines(key, fact).map((line, index) => [index === 0 ? `  ${formatFactLabel(key)}` : '', line]),
  )
  return `${from}: ${printable(about)}, as ${printable(seenBy)} sees it\n${formatTable(rows)}`
}

/**
 * Turns the name of a fact into words: `checkTookMs` → `check took`,
 * `errors5xx` → `errors 5xx`.
 */
function formatFactLabel(key: string): string {
  const name = key.replace(/Ms$/, '')
  return name.replaceAll(/[A-Z]|(?<=[a-z])\d/g, start => ` ${start.toLowerCase()}`)
}

function factLines(key: string, fact: WhyFact): readonly string[] {
  if (typeof fact === 'object') return fact
  if (typeof fact === 'boolean') return [fact ? 'yes' : 'no']
  if (typeof fact === 'string' || !key.endsWith('Ms')) return [String(fact)]
  return [fact < 1000 ? `${fact} ms` : formatAge(fact)] // `formatAge` would round down to 0 s
}
