import { apiRequest } from '../../cluster/api/index.ts'
import { alertText, isFault, joinNames, printableLines } from '../../base/tools/index.ts'
import { type ApiOptions, socketOf } from '../options/api-options.ts'
import { findingText } from '../output/data-text.ts'
import { EXIT } from '../output/exit.ts'
import { formatOf, print, printJson, printMessage } from '../output/output.ts'
import { IN_CLEAR } from '../../init/sentences.ts'
import type { CommandSpec } from '../options/command-spec.ts'

export const NEEDS_KEY =
  'other hosts were not asked: agents ask each other only with a cluster key (muster keygen, cluster.encrypt) and with api.peer_port'

export const command: CommandSpec = {
  options: [],
  examples: ['muster doctor'],
  connection: 'api',
  remote: {},
  run: runDoctor,
}

/**
 * Prints the alerts of `muster why` without the evidence. The exit status is 1 if one of
 * them is a warning, or critical.
 */
async function runDoctor(options: ApiOptions): Promise<void> {
  const isJson = formatOf(options) === 'json'
  const report = await apiRequest(socketOf(options), 'GET /v1/why')
  const { alerts } = report
  const sentences = alerts.map(alert => `${alert.severity}: ${alertText(alert)}`)
  // These need the agent's own socket.
  const { lines = [], publicMembers = [] } =
    (await apiRequest(socketOf(options), 'GET /internal/single-points', {}).catch(() => undefined)) ??
    {}
  if (publicMembers.length > 0)
    sentences.push(`warning: this host reaches ${joinNames(publicMembers)} ${IN_CLEAR}`)
  const { findings } = await apiRequest(socketOf(options), 'GET /internal/data-findings').catch(() => ({
    findings: [{ code: 'written-files-unknown', node: 'this host' } as const],
  }))
  const hasWrittenFiles = findings.some(({ code }) => code === 'written-files')
  if (sentences.length === 0 && !hasWrittenFiles) sentences.push('The agent has found no problems')
  sentences.push(...new Set(findings.map(findingText)))
  if (isJson) printJson({ alerts, singlePoints: lines, publicMembers, data: findings })
  else print([...sentences, ...lines.map(line => `note: ${line}`)].map(printableLines).join('\n'))
  if (report.needsKey === true && !isJson) printMessage(NEEDS_KEY)
  if (alerts.some(isFault) || publicMembers.length > 0 || hasWrittenFiles)
    process.exitCode = EXIT.failed
}
