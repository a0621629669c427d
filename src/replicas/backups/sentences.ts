/** The alerts about backups. */
import { type AlertTypes, say, shell, size, NORMAL_START_MS } from '../../base/tools/index.ts'
import { timeText } from '../cron/sentences.ts'

type VolumeAlertFields = {
  readonly volume: string
  readonly place: string
  readonly atMs: number | undefined
}
/** Whether the files that a service wrote outside its volumes are backed up, and whether they leave their host. */
export type WrittenFilesBackup = 'copied' | 'local' | 'none'

export type BackupAlert = { readonly application: string } & (
  | ({ readonly code: 'backup-late' } & VolumeAlertFields)
  | { readonly code: 'backup-failed'; readonly task: string; readonly problem: string }
  | { readonly code: 'backup-no-room' }
  | { readonly code: 'backup-history-short' }
  | { readonly code: 'backup-damaged'; readonly problem: string }
  | { readonly code: 'backup-unrestorable'; readonly volume: string; readonly problem: string }
  | { readonly code: 'backup-missing' }
  | { readonly code: 'backup-in-future'; readonly id: string; readonly atMs: number }
  | { readonly code: 'snapshots-large'; readonly bytes: number }
  | { readonly code: 'volume-lost'; readonly volume: string }
  | {
      readonly code: 'data-outside-volume'
      readonly service: string
      /**
       * Examples of the files. Undefined if the files are in `DATA_DIR`, which is only a volume on hosts
       * that run a service with the `data` setting.
       */
      readonly paths: readonly string[] | undefined
      readonly backup: WrittenFilesBackup
    }
  | {
      readonly code: 'data-host-silent'
      readonly host: string
      readonly ip?: string | undefined
      readonly atMs: number | undefined
    }
)

export const NO_ROOM =
  'there is not enough disk space. A backup uses at most half of the free space, and leaves 5% of the disk or 1 GiB free'

const BACKUP_ALERT_DEFAULTS = {
  topic: 'host',
  severity: 'warning',
  subject: ({ application }: BackupAlert) => application,
} as const
const tryNow = ({ application }: BackupAlert) =>
  ['To try it now', shell`muster backup ${application}`] as const

export const BACKUP_ALERTS: AlertTypes<BackupAlert> = {
  'backup-late': {
    ...BACKUP_ALERT_DEFAULTS,
    summary: ({ application }) => say`The backup of ${application} is overdue`,
    description: ({ application, volume, place, atMs }) =>
      say`the volume ${volume} of ${application} has not been backed up to ${place}${atMs ? say` since ${timeText(atMs)}` : ''}`,
    next: tryNow,
  },
  'backup-failed': {
    ...BACKUP_ALERT_DEFAULTS,
    summary: ({ application }) => say`The backup of ${application} is failing`,
    description: ({ application, task, node, problem }) =>
      say`${application}: the ${task} on ${node} keeps failing: ${problem}`,
    next: tryNow,
  },
  'backup-no-room': {
    ...BACKUP_ALERT_DEFAULTS,
    summary: ({ application, node }) =>
      say`${node} has too little disk space for the backup of ${application}`,
    description: ({ application, node }) =>
      say`${node} is skipping the backup of ${application}, because ${NO_ROOM}`,
    next: 'Free some space, or add a large volume to backup.exclude. With a second host or backup.repository, a large volume needs no room for a local copy',
  },
  'backup-history-short': {
    ...BACKUP_ALERT_DEFAULTS,
    summary: ({ application, node }) => say`${node} keeps fewer snapshots of ${application} than usual`,
    description: ({ application, node }) =>
      say`${node} deleted older snapshots of ${application} early, because they used more than their share of a quarter of the disk`,
    next: ({ application }) => [
      'Enlarge the disk, or add a volume that changes a lot to backup.exclude. To see which snapshots are left',
      shell`muster backup ${application} --list`,
    ],
  },
  'backup-damaged': {
    ...BACKUP_ALERT_DEFAULTS,
    summary: ({ application, node }) => say`The backups of ${application} on ${node} are damaged`,
    description: ({ application, node, problem }) =>
      say`the backup check for ${application} on ${node} failed: ${problem}`,
    next: ({ application, node }) => [
      say`If the application's data is intact, delete the damaged backups so that ${node} starts over. Run this on that host`,
      shell`muster volumes delete ${application}/backups/restic`,
    ],
  },
  'backup-unrestorable': {
    ...BACKUP_ALERT_DEFAULTS,
    subject: ({ application, volume }) => `${application}/${volume}`,
    summary: ({ application, volume }) =>
      say`The backup of the volume ${volume} of ${application} cannot be restored`,
    description: ({ application, volume, node, problem }) =>
      say`${node} restored the latest snapshot of the volume ${volume} of ${application} as a test, and that failed: ${problem}`,
    next: ({ application }) => [
      'Fix the cause while the live data is still there. Then take a new snapshot and test it',
      shell`muster backup ${application} --verify`,
    ],
  },
  'backup-missing': {
    ...BACKUP_ALERT_DEFAULTS,
    summary: ({ application }) => say`Snapshots of ${application} are missing from backup.repository`,
    description: ({ application, node }) =>
      say`snapshots of ${application} that ${node} uploaded have disappeared from backup.repository within the last day. The latest one will be uploaded again`,
    next: ({ application }) => [
      "Find out who deleted them, and check the bucket's lifecycle rules and access keys. To see what is left",
      shell`muster backup ${application} --list`,
    ],
  },
  'backup-in-future': {
    ...BACKUP_ALERT_DEFAULTS,
    summary: ({ application }) => say`A snapshot of ${application} is dated in the future`,
    description: ({ application, node, id, atMs }) =>
      say`the snapshot ${id} of ${application} is dated ${timeText(atMs)}, which is in the future according to ${node}'s clock. Restores still choose the right snapshot, but the ages of backups may be wrong`,
    next: ({ id }) => [
      "Correct the clocks on the application's hosts. Once there is a newer snapshot, run this in the application's directory",
      shell`muster volumes delete --snapshot ${id}`,
    ],
  },
  'snapshots-large': {
    ...BACKUP_ALERT_DEFAULTS,
    summary: ({ application, node }) =>
      say`Pinned snapshots of ${application} are filling the disk on ${node}`,
    description: ({ application, node, bytes }) =>
      say`the pinned snapshots of ${application}, together with the snapshots of its replaced data, use ${size(bytes)} on ${node}, which is more than the free space there. Muster doesn't delete pinned snapshots, because they may contain the only copy of some data`,
    next: ({ application }) => [
      'Delete the snapshots that you no longer need with muster volumes delete --snapshot. To list them',
      shell`muster backup ${application} --list`,
    ],
  },
  'volume-lost': {
    ...BACKUP_ALERT_DEFAULTS,
    subject: ({ application, volume }) => `${application}/${volume}`,
    summary: ({ application, volume }) => say`The volume ${volume} of ${application} is lost`,
    description: ({ application, volume, node }) =>
      say`the volume ${volume} of ${application} on ${node} is missing, was replaced, or no longer contains its database. Services that use this volume will not start. The volume's last snapshot is pinned`,
    next: ({ application, volume }) => [
      "If the volume is on a separate disk, mount that disk. Otherwise run this in the application's directory",
      shell`muster restore ${application} --volume ${volume}`,
    ],
  },
  'data-outside-volume': {
    ...BACKUP_ALERT_DEFAULTS,
    subject: ({ application, service }) => `${application}/${service}`,
    summary: ({ application }) => say`${application} has data outside its volumes`,
    description: ({ application, service, node, paths, backup }) => {
      const state =
        backup === 'copied'
          ? say`They are backed up`
          : backup === 'local'
            ? say`They are backed up only on that host`
            : say`They have NO BACKUP`
      return paths
        ? say`${service} of ${application} on ${node} wrote files such as ${paths} outside its volumes. ${state}, and the next release would start without them`
        : say`${application} wrote files to DATA_DIR on ${node}, but no service on that host has the "data" setting. ${state}, and a restore does not put them back`
    },
    next: ({ service, paths }) =>
      paths
        ? [
            "To keep the data, run this in a terminal, in the application's directory. The command lists the files, and either offers to move them into a volume or explains what you need to change first",
            'muster deploy',
          ]
        : say`Add "data: true" to the service that writes them, probably ${service}, and deploy. That service then runs as one replica on one host`,
  },
  'data-host-silent': {
    ...BACKUP_ALERT_DEFAULTS,
    forMs: NORMAL_START_MS,
    summary: ({ application, host }) =>
      say`${host} stores the data of ${application}, but is not responding`,
    description: ({ application, host, node, atMs }) =>
      say`${host} stores the data of ${application}, but is not responding. ${node} has ${atMs ? say`a copy from ${timeText(atMs)}` : 'no complete copy'}`,
    next: ({ application, host }) => [
      "If the host does not come back soon, run this in the application's directory",
      shell`muster restore ${application} --from ${host}`,
    ],
  },
}
