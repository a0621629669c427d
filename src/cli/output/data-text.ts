/** Formats the volumes of an application. */
import { formatBytes, joinNames, printable } from '../../base/tools/index.ts'
import { backupText, type VolumeReport } from '../../cluster/api/index.ts'
import type { VolumeList } from '../../replicas/applications/responses.ts'
import { formatTable } from './table.ts'

const STATES = {
  used: 'used by ',
  lost: 'LOST, used by ',
  unused: 'unused',
  unknown: 'unknown, because the release cannot be read',
}

/**
 * Formats a table of volumes. Returns an empty string if there are no volumes and all hosts responded.
 * @param status if given, the table shows each volume's last backup instead of its generation and
 *   directory
 */
export function volumesText(
  { volumes, silentHosts }: VolumeList,
  status?: { backups: readonly VolumeReport[]; nowMs: number },
): string {
  const formatBackupCells = (name: string, host: string) =>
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
    formatSize(bytes),
    STATES[state] + usedBy.join(', '),
    ...(formatBackupCells(name, host) ?? [String(generation ?? '-'), folder ?? '?']),
  ])
  const table = [
    ['VOLUME', 'HOST', 'SIZE', 'STATE', ...(status ? ['LAST BACKUP'] : ['GENERATION', 'DIRECTORY'])],
    ...rows,
  ]
  const lines = rows.length > 0 ? [formatTable(table)] : []
  if (silentHosts.length > 0)
    lines.push(
      printable(
        `No answer from ${joinNames(silentHosts)}, so the list shows only the last known volumes there.`,
      ),
    )
  return lines.join('\n')
}

export function formatSize(bytes = Infinity): string {
  return Number.isFinite(bytes) ? formatBytes(bytes) : '?'
}
