/** Formats the volumes of an application, and the findings of `muster doctor` about data. */
import { formatBytes, ifKnown, joinNames, printable } from '../../base/tools/index.ts'
import { backupText, type VolumeReport } from '../../cluster/api/index.ts'
import type { DataFinding, VolumeList } from '../../replicas/applications/responses.ts'
import { formatTable } from './table.ts'

const STATES = {
  used: 'used by ',
  missing: 'MISSING, used by ',
  unused: 'unused',
  aside: 'set aside',
  backups: 'backups',
}

/** Empty if there is nothing to say. @param status its backups take the place of the generation and the folder */
export function volumesText(
  { volumes, silentHosts }: VolumeList,
  status?: { backups: readonly VolumeReport[]; nowMs: number },
): string {
  const backupOf = (name: string, host: string) =>
    status && [
      status.backups
        .flatMap(each =>
          each.name === name && each.host === host ? backupText(each, status.nowMs) : [],
        )
        .join(),
    ]
  const rows = volumes.map(({ name, host, bytes, state, usedBy, generation, folder }) => [
    name,
    host,
    sizeText(bytes),
    STATES[state] + usedBy.join(', '),
    ...(backupOf(name, host) ?? [String(generation ?? '-'), folder ?? '?']),
  ])
  const table = [
    ['VOLUME', 'HOST', 'SIZE', 'STATE', ...(status ? ['LAST BACKUP'] : ['GENERATION', 'FOLDER'])],
    ...rows,
  ]
  const lines = rows.length > 0 ? [formatTable(table)] : []
  if (silentHosts.length > 0)
    lines.push(
      printable(`No answer from ${joinNames(silentHosts)}. Only remembered volumes are listed there.`),
    )
  return lines.join('\n')
}

export function sizeText(bytes = Infinity): string {
  return Number.isFinite(bytes) ? formatBytes(bytes) : '?'
}

/** An application chooses the names of its files, so they are quoted. */
export function findingText(finding: DataFinding & { readonly node: string }): string {
  const { application, node } = finding
  if (finding.code === 'written-files-unknown')
    return `note: ${node} cannot tell now whether data${ifKnown` of ${application}`} is outside of the volumes`
  if (finding.code === 'database-upgraded')
    return `note: ${finding.service} of ${application} on ${node} runs the image of a failed deploy, because that may have taken writes. Deploy again, with the image that you want`
  const [writer, setting] = finding.replica
    ? [`${finding.replica} of ${application}`, 'volumes']
    : [application, 'data']
  const paths = joinNames(finding.paths.map(path => JSON.stringify(path)))
  return `warning: ${writer} on ${node} has written files that no volume keeps, such as ${paths}. To keep them, name them in "${setting}". To let them go, name them in "ephemeral". Then deploy. See docs/guides/data.md`
}
