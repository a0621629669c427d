/** The alerts about backups. */
import { type AlertTypes, say, shell, USUAL_START_MS } from '../../base/tools/index.ts'
import { timeText } from '../cron/sentences.ts'

type OfVolume = { readonly volume: string; readonly place: string; readonly atMs: number | undefined }
export type BackupAlert = { readonly application: string } & (
  | ({ readonly code: 'backup-late' } & OfVolume)
  | { readonly code: 'backup-failed'; readonly task: string; readonly problem: string }
  | { readonly code: 'backup-no-room' }
  | { readonly code: 'backup-damaged'; readonly problem: string }
  | { readonly code: 'data-host-silent'; readonly host: string; readonly atMs: number | undefined }
)

export const NO_ROOM =
  'there is no room. Backups take at most a quarter of the disk, and leave a fifth free'

const OF_BACKUP = {
  topic: 'host',
  severity: 'warning',
  subject: ({ application }: BackupAlert) => application,
} as const
const tryNow = ({ application }: BackupAlert) =>
  ['To try it now', shell`muster backup ${application}`] as const

export const BACKUP_ALERTS: AlertTypes<BackupAlert> = {
  'backup-late': {
    ...OF_BACKUP,
    summary: ({ application }) => say`The backup of ${application} is late`,
    description: ({ application, volume, place, atMs }) =>
      say`the volume ${volume} of ${application} has no copy on ${place}${atMs ? say` since ${timeText(atMs)}` : ''}`,
    next: tryNow,
  },
  'backup-failed': {
    ...OF_BACKUP,
    summary: ({ application }) => say`The backup of ${application} fails`,
    description: ({ application, task, node, problem }) =>
      say`${application}: the ${task} on ${node} keeps failing: ${problem}`,
    next: tryNow,
  },
  'backup-no-room': {
    ...OF_BACKUP,
    summary: ({ application, node }) => say`${node} has no room for the backup of ${application}`,
    description: ({ application, node }) =>
      say`${node} skips the backup of ${application}, because ${NO_ROOM}`,
    next: 'Free some space, or name a large volume in backup.exclude',
  },
  'backup-damaged': {
    ...OF_BACKUP,
    summary: ({ application, node }) => say`The backups of ${application} on ${node} are damaged`,
    description: ({ application, node, problem }) =>
      say`the check of the backups of ${application} on ${node} has failed: ${problem}`,
    next: ({ application, node }) => [
      say`If the application's data is well, let ${node} begin anew. Type there`,
      shell`muster volumes ${application} --delete backups/restic`,
    ],
  },
  'data-host-silent': {
    ...OF_BACKUP,
    forMs: USUAL_START_MS,
    summary: ({ application, host }) =>
      say`${host} has the data of ${application}, and does not answer`,
    description: ({ application, host, node, atMs }) =>
      say`${host} has the data of ${application}, and does not answer. ${node} has ${atMs ? say`a copy from ${timeText(atMs)}` : 'no complete copy'}`,
    next: ({ application, host }) => [
      "If it does not come back soon, type this in the application's folder",
      shell`muster restore ${application} --from ${host}`,
    ],
  },
}
