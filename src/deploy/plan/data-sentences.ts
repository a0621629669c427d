/**
 * The messages for a plan's refusals and notes about data. See `sentences.ts` for the conventions that
 * these tables follow.
 */
import { posix } from 'node:path'
import { formatBytes, printable, shell, shorten, formatGoDuration } from '../../base/tools/index.ts'
import { joinNames } from '../../base/tools/sentences.ts'
import { DATA_DIR, type ReplaceBlocker, type WrittenPath } from '../../host/volumes/index.ts'
import type { Engine } from '../../host/volumes/schema.ts'
import {
  type DataAdvice,
  PROCESSES,
  toWrittenFilesVolumeName,
  formatYamlList,
} from '../../replicas/applications/index.ts'
import {
  type ListedSnapshot,
  shortIdOf,
  SNAPSHOT_COLUMNS,
  snapshotRow,
} from '../../replicas/backups/index.ts'
import type { Snapshot } from '../../replicas/backups/schema.ts'
import { timeText } from '../../replicas/cron/sentences.ts'
import type { CarryOverArguments } from './carry-over.ts'
import { type Transfer, transferText } from './transfer.ts'

type Wording = { fileOption: string; manual: string; isAnswered?: boolean }
type Names = readonly string[]
type VolumeOnHost = { volume: string; on: string }
type Consent = { token: string }
type VolumeConsent<Fields = object> = VolumeOnHost & Consent & Fields
type Writer<Fields> = { host: string; replica: string } & Fields
type Written = Writer<{ paths: readonly WrittenPath[] }>
type WrittenWithAdvice = Written &
  Consent & {
    advice: DataAdvice | undefined
    /** The application's existing volumes. */
    volumes: Names
  }
type Carried = { carryOver?: CarryOverArguments }

const OBSTACLES: Record<ReplaceBlocker, string> = {
  'bind-mount-has-files': 'it is a bind mount that contains files',
  'mount-point': 'it is a mount point',
  'other-driver': 'it is not a directory on this host',
  'unsafe-parent': 'a container, or a user other than root, can change its parent directory',
}

export const DATA_REFUSALS = {
  'volume-moves': (move: VolumeConsent<{ to: string; services: Names }>) =>
    [
      `the volume ${move.volume} is on ${move.on}, but muster.yaml puts ${joinNames(move.services)} on ${move.to}. A service that stores data runs on the first host unless you set "hosts" for that service`,
      `To keep the data where it is, add this line to ${joinNames(move.services)}: hosts: ${formatYamlList([move.on])}`,
      `To move the data to ${move.to}, which stops the application during the copy, ${consentText(move)}`,
    ].join('\n'),
  'backup-host-changes': (change: Consent & { on: string; from: string; to: string }) =>
    [
      `${change.from} keeps the backups of ${change.on}, but muster.yaml would move them to ${change.to}. The new backup host would get the data, as well as the secrets of the services that run only on ${change.on}`,
      `To keep the backups on ${change.from}, set: backup: { host: ${JSON.stringify(change.from)} }`,
      `To change to ${change.to}, ${consentText(change)}`,
    ].join('\n'),
  'volume-replaced': (
    fields: Consent & {
      transfer: Pick<Transfer, 'volume' | 'to' | 'source'>
      nowMs: number
      silent: string | undefined
    },
    { isAnswered, fileOption }: Wording,
  ) =>
    [
      `this will ${transferText(fields.transfer, fields.nowMs)}`,
      'The application stops briefly. If the volume is not empty, its contents are saved as a snapshot',
      ...(fields.transfer.source.kind === 'snapshot'
        ? [
            `If the damage happened before that time, choose an earlier snapshot with --time or --snapshot. ${listSnapshotsHint({ fileOption })}`,
          ]
        : []),
      ...(fields.silent
        ? [
            `${fields.silent} MUST BE OFF. If it still runs the application, it may accept writes that will be missing from the restored data. Power it off at your provider first`,
          ]
        : []),
      ...(isAnswered ? [] : [`To continue, ${consentText(fields)}`]),
    ].join('\n'),
  'copies-diverged': ({
    volume,
    choices,
  }: {
    volume: string
    choices: readonly (VolumeConsent & { generation: number; lastWriteMs: number | undefined })[]
  }) =>
    [
      `the volume ${volume} has ${choices.length} copies that have diverged: each may have writes that the other lacks, because a deploy left a host out. Muster can't merge them`,
      ...tableLines([
        ['HOST', 'GENERATION', 'LAST WRITE', 'TO CONTINUE WITH THIS COPY'],
        ...choices.map(copy => [
          copy.on,
          String(copy.generation),
          copy.lastWriteMs ? `${timeText(copy.lastWriteMs)}` : 'unknown',
          consentText(copy),
        ]),
      ]),
      `The other copy is kept as a pinned snapshot. To look at a copy first: ${shell`muster volumes export ${volume} DIRECTORY --host HOST`}`,
    ].join('\n'),
  'nothing-deployed': (_fields: object, { fileOption }: Wording) =>
    `no host has a release of this application, so there is nothing to restore into. Deploy instead, which lets you choose from the snapshots in backup.repository: muster deploy${fileOption}`,
  'restore-unconfirmed': ({ hosts }: { hosts: Names }) =>
    `no load balancer is responding, so Muster cannot confirm which release the hosts should run. To restore on one host alone, add${hosts.map(host => shell` --skip ${host}`).join('')}`,
  'no-standby': ({ lost }: { lost: string }, { fileOption }: Wording) =>
    `none of the reachable hosts has a copy of the services that ran on ${lost}, because only that host's backup host keeps one. If the backup host is lost too, replace both hosts in "hosts", and then deploy, which lets you choose from the remaining snapshots: muster deploy${fileOption}`,
  'no-build-host': ({ hosts, kind }: { hosts: Names; kind: string }) =>
    `${joinNames(hosts)} would need a separate build for ${printable(kind)}. A build gets the environment variables of all services with "build", but no host with that platform runs all of those services. Add one such host to "hosts" in each of those services, or use the same platform on all hosts`,
  'volume-left': (
    left: VolumeConsent<
      {
        service: string
        paths: Names
        dropped: Names
        instead: readonly VolumeOnHost[]
      } & Carried
    >,
    wording: Wording,
  ) => {
    const { manual, fileOption } = wording
    const { volume, on, service, paths, dropped, instead } = left
    const others = instead.map(volumeText)
    const moves = instead.some(each => each.volume === volume)
    const line =
      volume !== DATA_DIR
        ? `volumes: ${formatYamlList(paths.map(path => `${volume}:${path}`))}`
        : `data: ${paths.length > 0 ? formatYamlList(paths) : true}`
    return [
      `${volumeText(left)} contains the data of ${service}, but this release would ${others.length > 0 ? `use ${joinNames(others)} instead` : `leave ${joinNames(dropped) || 'it'} unused`}`,
      moves
        ? `To keep the data, keep ${on} in "hosts", and give the service: hosts: [${on}]. To move it: ${manual}/guides/data.md#move-a-volume\n${restoreHostHint(on, { fileOption })}`
        : `To keep the data, leave this line in the service: ${line}`,
      ...dataTransferInstructions(left, wording),
      `To continue WITHOUT that data, ${consentText(left)}. Its files are not deleted`,
    ].join('\n')
  },
  'volume-remounted': (refusal: VolumeConsent<{ service: string; from: string; to: string }>) =>
    `${volumeText(refusal)} provides the data at ${refusal.from}, but this release expects the data at ${refusal.to}, so ${refusal.service} may start empty. To keep the data, keep the path ${refusal.from}\nIf you have made sure that ${refusal.service} finds its data at the new path, ${consentText(refusal)}`,
  'volume-lost': (
    refusal: VolumeConsent<{ hasFiles: boolean; allLost: Names }>,
    { fileOption }: Wording,
  ) =>
    `${volumeText(refusal)} is gone${refusal.hasFiles ? ', and the files in its place are of unknown age' : ''}. If it is on a separate disk, mount that disk${refusal.allLost.length > 0 ? `. To restore a backup: muster restore${refusal.allLost.map(name => shell` --volume ${name}`).join('')}${fileOption}` : ''}\nTo start ${refusal.hasFiles ? 'with these files' : 'EMPTY'}, ${consentText(refusal)}`,
  'volume-has-backup': (
    fields: Consent & {
      volume: string
      lost: string | undefined
      isEmptied: boolean
      choices: readonly (Consent & { snapshot: ListedSnapshot })[]
    },
  ) =>
    [
      `${fields.lost ? `the volume ${fields.volume} was on ${fields.lost}, which is not in "hosts"` : fields.isEmptied ? `the volume ${fields.volume} is empty or gone` : `no host has a record of the volume ${fields.volume}`}, but there are snapshots of it. Muster doesn't choose one automatically, because anyone with write access to the backups could have added a snapshot. The latest snapshot is listed last:`,
      ...tableLines([
        [...SNAPSHOT_COLUMNS, 'TO LOAD IT'],
        ...fields.choices
          .map(choice => [...snapshotRow(choice.snapshot), consentText(choice)])
          .reverse(),
      ]),
      `To start WITHOUT that data, ${consentText(fields)}`,
    ].join('\n'),
  'nothing-to-restore': ({ problem }: { problem: string | undefined }, wording: Wording) =>
    `${problem ? `${unreadableRepositoryText(problem)}\n` : ''}none of the snapshots on the host with the data, or else on its backup host, matches these options. You can name any other snapshot with --snapshot. ${listSnapshotsHint(wording)}`,
  'snapshot-unknown': (
    fields: { id: string; isAmbiguous: boolean; problem: string | undefined },
    wording: Wording,
  ) =>
    `${fields.problem ? `${unreadableRepositoryText(fields.problem)}\n` : ''}${fields.isAmbiguous ? 'several snapshots have' : 'no snapshot has'} an ID that begins with ${fields.id}. ${listSnapshotsHint(wording)}`,
  'snapshot-of-other-volume': (
    { id, volume }: { id: string; volume: string },
    { fileOption }: Wording,
  ) =>
    `the snapshot ${id} belongs to the volume ${printable(volume)}, which the running release doesn't use. To get its files: ${shell`muster volumes export ${volume} DIRECTORY --snapshot ${id}`}${fileOption}`,
  'volume-unknown': ({ volume, names }: { volume: string; names: Names }) =>
    `--volume: the running release has no volume ${printable(volume)}. It has ${joinNames(names) || 'none'}`,
  'two-snapshots': ({ volume }: { volume: string }) =>
    `--snapshot names two snapshots of the volume ${volume}. Choose one`,
  'volume-not-replaceable': (
    fields: VolumeOnHost & { obstacle: ReplaceBlocker; isUpgrade: boolean },
    { fileOption }: Wording,
  ) => {
    const { volume, obstacle, isUpgrade } = fields
    const problem = `Muster doesn't replace the contents of ${volumeText(fields)}, because ${OBSTACLES[obstacle]}`
    if (obstacle !== 'bind-mount-has-files')
      return `${problem}. Use a named volume, or a directory whose parent only root can change, such as a subdirectory of that disk`
    const move = shell`mv ${volume} ${`${volume}.old`}`
    const dump = `../dump${volume.replace(/\W+/g, '-')}`
    if (!isUpgrade)
      return `${problem}. Stop everything else that uses these files, and move them aside on that host: ${move}\nThen run this command again`
    return [
      `${problem}. To upgrade, run these commands:`,
      `  ${shell`muster deploy --remove`}${fileOption}`,
      `  ${shell`muster volumes export ${volume} ${dump}`}${fileOption}`,
      `  ${move}    # on that host`,
      `  ${shell`muster volumes import ${volume} ${dump}`}${fileOption}`,
    ].join('\n')
  },
  'bind-mount-shared': (refusal: VolumeConsent<{ others: Names }>) =>
    `${volumeText(refusal)} has files that ${joinNames(refusal.others)} also writes to. A staging copy would change production's data there. If you are deploying one, use another path, or add :ro to make the mount read-only\nIf both applications should write there, ${consentText(refusal)}`,
  'bind-mount-unsafe': ({ path, parent }: { host: string; path: string; parent: string }) =>
    `the bind mount ${path} is below ${parent}, which an application can write to, or once could. That application could replace the path with a symlink to any file on this host. Move the files to a directory whose parents no application can write to, and change "volumes". If ${parent} is a bind mount too, you can instead mount only that directory`,
  'not-a-data-host': (
    { from, hosts, written }: { from: string; hosts: Names; written: readonly Snapshot[] },
    wording: Wording,
  ) =>
    [
      `--from: there is no record of a volume on ${from}${hosts.length > 0 ? `. This option expects a name from "hosts", and the data is on ${joinNames(hosts)}` : ''}`,
      ...written.map(snapshot => savedWrittenFilesText(snapshot, wording)),
    ].join('\n'),
  'postgres-mount': ({ service, image, volumes }: { service: string; image: string; volumes: Names }) =>
    `${printable(image)} doesn't start with a volume at /var/lib/postgresql/data. Give ${service} this line instead. If the volume has the data of an earlier version, the deploy then upgrades it:\n  volumes: ${formatYamlList(volumes)}`,
  'data-changed': (_fields: object) =>
    'the volumes or their snapshots changed while this command was running, so it stopped',
  'two-changes': ({ volume }: { volume: string }) =>
    `this deploy would move existing files into the volume ${volume} and replace that volume at the same time. Add the new path in a separate deploy`,
  'volume-host-skipped': (named: VolumeOnHost) =>
    `${volumeText(named)} has yet to be created, so that host cannot be skipped`,
  'volume-older': (refusal: VolumeConsent) =>
    `this release would use data that an earlier deploy left in ${volumeText(refusal)}. Anything written since then is missing from that data. To use that data anyway, ${consentText(refusal)}`,
  'unused-volume-replaced': (refusal: VolumeConsent) =>
    `this release needs ${volumeText(refusal)}, which an earlier deploy stopped using. Its directory was replaced or its host was reinstalled since then, so its contents are of unknown age. If the volume is on a separate disk, check that the disk is mounted\nTo start with the files that are there now, ${consentText(refusal)}`,
  'unused-volume-unchecked': (refusal: VolumeConsent) =>
    `this release needs ${volumeText(refusal)}, which an earlier deploy stopped using. Muster could not inspect that volume, for example because Docker is not running or the host was skipped or reinstalled\nTo start with that volume even if it is outdated or EMPTY, ${consentText(refusal)}`,
  'unused-volume-empty': (refusal: VolumeConsent) =>
    `this release needs ${volumeText(refusal)}, which an earlier deploy stopped using and which is now empty or gone. If the volume is on a separate disk, mount that disk\nTo start with that volume EMPTY, ${consentText(refusal)}`,
  'unused-volume-elsewhere': (refusal: VolumeConsent<{ to: string }>) =>
    `an earlier deploy stopped using ${volumeText(refusal)}, and this release would use a separate volume with that name on ${refusal.to}. To use the most recent data, list ${refusal.on} in "hosts", and give the service: hosts: [${refusal.on}]\nTo start WITHOUT the data on ${refusal.on}, ${consentText(refusal)}`,
  'volume-split': (refusal: VolumeConsent<{ to: string }>) =>
    `${volumeText(refusal)} contains data, but ${refusal.to} would start without it. Hosts do not share a volume. To make all replicas use the existing data, add this line to the services that use the volume: hosts: [${refusal.on}]\nIf ${refusal.to} should have separate data, ${consentText(refusal)}`,
  'volume-of-other-name': (refusal: VolumeConsent<{ other: string } & Carried>, wording: Wording) =>
    [
      `${volumeText(refusal)} was used by ${refusal.other}. If you renamed that application, it would now start without its data. To keep the data, keep the old name: name: ${refusal.other}`,
      ...dataTransferInstructions(refusal, wording),
      `If this is another application, or to continue WITHOUT that data, ${consentText(refusal)}. Its files are not deleted`,
    ].join('\n'),
  'volume-not-empty': (refusal: VolumeConsent) =>
    `this deploy would move files from outside the volumes into ${volumeText(refusal)}, which already contains files. Use a separate volume for the files being moved\nTo mix them with the existing files, ${consentText(refusal)}. The volume's current contents are kept as a snapshot`,
  'no-copy-for-image': (
    refusal: VolumeConsent<{
      service: string
      obstacle: ReplaceBlocker | undefined
      bytes: number
      takesBackup: boolean
    }>,
    { fileOption }: Wording,
  ) =>
    [
      `${refusal.service} is changing to a new image, but Muster can't try it on a copy of ${volumeText(refusal)}, because ${refusal.obstacle ? OBSTACLES[refusal.obstacle] : `the disk needs ${formatBytes(refusal.bytes)} more free space`}. Without a copy, the new image runs on your live data, and could destroy that data if something goes wrong`,
      refusal.takesBackup
        ? `To take a backup and then change the image in place, ${consentText(refusal)}`
        : `Muster will not take a backup of that volume, so first copy its directory, or run: ${shell`muster volumes export ${refusal.volume} DIRECTORY`}${fileOption}\nThen, to change the image in place, ${consentText(refusal)}`,
    ].join('\n'),
  'credentials-change': (
    refusal: VolumeConsent<{ service: string; variables: Names }>,
    { fileOption }: Wording,
  ) => {
    const { service, variables } = refusal
    const commands = variables.flatMap(name => buildPasswordCommand(name, service) ?? [])
    return [
      `the image of ${service} reads ${joinNames(variables)} only when it creates a new database. Restore the previous value, or first set the new value in the database`,
      ...commands.map(line => `  ${shell`muster run ${service}`}${fileOption} -- sh -c '${line}'`),
      `${commands.length > 0 ? 'That command prompts for the new password. From then on, the running release cannot open new connections. ' : ''}Once you have changed it, ${consentText(refusal)}`,
    ].join('\n')
  },
  'database-restarts': (restart: Consent & { services: Names; stopsAll: boolean }) =>
    `this release restarts or stops the database ${joinNames(restart.services)}, so ${restart.stopsAll ? 'the whole application is down while its data is copied and checked' : 'its clients fail until it is back'}. To allow it, ${consentText(restart)}`,
  'written-files': (written: WrittenWithAdvice, wording: Wording) =>
    [
      `${writtenPathsSentence(written)}, outside the application's volumes`,
      ...adviceText(written, wording),
      `To continue WITHOUT these files, ${consentText(written)}. They are kept as a snapshot`,
    ].join('\n'),
  'link-replaced': (written: Written & Consent) =>
    [
      replacedSymlinkText(written),
      `To continue with the older files in the volume, ${consentText(written)}. The newer ones are kept as a snapshot, which you can export and import`,
    ].join('\n'),
  'written-files-differ': ({
    volume,
    choices,
  }: {
    host: string
    volume: string
    choices: readonly (Consent & { replica: string })[]
  }) =>
    [
      `several replicas have their own files for the volume ${volume}. Only the files of one replica can go into the volume, and the others are kept as snapshots`,
      ...choices.map(
        choice => `To use the files of ${printable(choice.replica)}, ${consentText(choice)}`,
      ),
    ].join('\n'),
  'written-files-unread': (unread: Writer<Consent & { problem: string }>) =>
    `${replicaOrApplicationText(unread.replica)} may have written data outside its volumes, but the search for such files failed: ${printable(unread.problem)}\nTo continue without them, ${consentText(unread)}`,
}

const BACKUP_PAUSE_NOTES: Record<Engine, string> = {
  postgres: '',
  mysql: '. If a table is not InnoDB, writes are blocked during each backup',
  paused: '. Its database pauses briefly if it writes during a backup',
  files: '. Its services pause briefly if they change existing files during a backup',
}

export const DATA_NOTES = {
  'first-backup': (
    first: VolumeOnHost & {
      method: Engine
      bytes: number | undefined
      intervalMs: number
      copyHost: string | undefined
      isOffsite: boolean
    },
  ) => {
    const { method, bytes, intervalMs, copyHost, isOffsite } = first
    const places = [copyHost ?? [], isOffsite ? 'backup.repository' : []].flat()
    const copies =
      places.length > 0
        ? `, with a copy in ${joinNames(places)}`
        : ', but ONLY ON THAT HOST. If the host or its disk is lost, the backups are lost too. Deploy with a second host, or set backup.repository'
    return `note: ${volumeText(first)}${bytes ? ` (${formatBytes(bytes)})` : ''} is backed up after this deploy, and then every ${formatGoDuration(intervalMs)}${copies}${BACKUP_PAUSE_NOTES[method]}`
  },
  'path-without-backup': (path: VolumeOnHost) =>
    `warning: ${volumeText(path)} is a bind mount, so it has NO BACKUP. To back it up, add: backup: { include: ${formatYamlList([path.volume])} }`,
  'keep-backup-password': (_fields: object) =>
    'note: KEEP THE VALUE OF backup.password with your other secrets, somewhere other than your machine and the hosts. Without it, nobody can read backup.repository',
  'data-host-skipped': (named: VolumeOnHost, wording: Wording) =>
    `warning: ${volumeText(named)} is not moved, so the services that use it are DOWN until that host is back. ${restoreHostHint(named.on, wording)}`,
  'older-copy-kept': (named: VolumeOnHost) =>
    `note: ${volumeText(named)} is from before a restore, and may have writes that no other copy has. Inspect it before you delete it`,
  'image-waits': (waiting: VolumeConsent<{ service: string; image: string }>) =>
    `note: ${waiting.image} on ${waiting.on} now refers to a different image than the one that ${waiting.service} runs. To try the new image on a copy of the data and then switch to that image, ${consentText(waiting)}`,
  'no-backup-host': ({ on }: { on: string }, { fileOption }: Wording) =>
    `warning: after this restore, no other host copies the backups of ${on}. If the lost host doesn't come back, replace it with a new one in "hosts". Then deploy again (you will need the application's secrets): muster deploy${fileOption}`,
  'image-restored': ({ service, image }: { service: string; image: string }) =>
    `note: ${service} will run ${image} again, because that image wrote the restored files. Set that image in muster.yaml too, or the next deploy will change the image again`,
  'pre-deploy-missed': ({ service }: { service: string }, { fileOption }: Wording) =>
    `note: the pre_deploy command of ${service} has run since this snapshot was taken, so the restored data may lack a migration. To run it again: ${shell`muster run ${service}`}${fileOption} -- COMMAND`,
  'offsite-unread': ({ problem }: { problem: string }) =>
    `warning: ${unreadableRepositoryText(problem)}`,
  'volume-not-restored': ({ volume }: { volume: string }) =>
    `warning: the volume ${volume} is NOT restored, because no snapshot matches it`,
  'hosts-overridden': ({ service, to }: { service: string; to: string }) =>
    `note: ${service} runs on ${to} after this restore. The next deploy will ask to move the data unless you add this line to the service in muster.yaml: hosts: ${formatYamlList([to])}`,
  'volume-abandoned': (left: VolumeOnHost, { fileOption }: Wording) =>
    `warning: this release runs without the data in ${volumeText(left)}. To find or delete it: muster volumes${fileOption}`,
  'written-files-found': (written: WrittenWithAdvice, wording: Wording) =>
    [
      `warning: ${writtenPathsSentence(written)} outside its volumes, so the next release would start without this data`,
      ...(wording.isAnswered ? [] : adviceText(written, wording)),
    ].join('\n'),
  'link-replaced-found': (written: Written) => `warning: ${replacedSymlinkText(written)}`,
  'written-files-unchecked': ({ replica, problem }: Writer<{ problem: string }>) =>
    `warning: ${replicaOrApplicationText(replica)} may have data outside its volumes, but the search for such files failed: ${printable(problem)}`,
  'written-files-aside': (written: Written) =>
    `warning: ${writtenPathsSentence(written)}. These files are kept as a snapshot, and the next release starts without them`,
  'written-files-unknown': ({ replica, problem }: Writer<{ problem: string }>) =>
    `warning: could not find out which files ${replicaOrApplicationText(replica)} wrote, and the next release starts without them: ${problem}`,
  'written-files-saved': ({ snapshot }: { snapshot: Snapshot }, wording: Wording) =>
    `note: ${savedWrittenFilesText(snapshot, wording)}`,
  'clean-keeps-data': (_fields: object) =>
    'note: the volumes are not changed. Check them for anything that an intruder may have left behind',
}

function savedWrittenFilesText(
  { id, ip, volume, untilMs, bytes }: Snapshot,
  { fileOption, manual }: Wording,
): string {
  return [
    `the application had written ${formatBytes(bytes)} outside its volumes on ${printable(ip)}, and no host runs with those files now. To get them as they were at ${timeText(untilMs)}:`,
    `  ${shell`muster volumes export ${volume} ${`../written-${shortIdOf({ id })}`} --snapshot ${shortIdOf({ id })}`}${fileOption}`,
    `To put them back, see ${manual}/guides/backups.md#files-outside-the-volumes`,
  ].join('\n')
}

function replacedSymlinkText(written: Written): string {
  return [
    `${writtenPathsSentence(written)}. That path is in "data", but the application has replaced its symlink, so these files are not in the volume`,
    'This happens when a program saves a file by renaming another file over it. To keep the files, put their parent directory in "data" instead',
  ].join('\n')
}

function adviceText(
  { replica, host, token, advice, volumes }: WrittenWithAdvice,
  { fileOption }: Wording,
): string[] {
  if (advice === undefined) return []
  const { service, keep, ephemeral, loose, hasScale, isServed } = advice
  const [firstLoose] = loose
  const lines: string[] = []
  if (keep.length > 0) {
    lines.push(
      `To keep ${firstLoose ? 'the directories' : 'it'}, ${hasScale ? 'remove "scale", and ' : ''}give ${service} these lines. The deploy then moves the files, and ${service} runs on one host:`,
      `  ${replica === PROCESSES ? 'data' : 'volumes'}: ${formatYamlList(keep)}`,
      `  hosts: ${formatYamlList([host])}`,
    )
    if (replica !== PROCESSES)
      lines.push(
        'A volume hides everything that later images put in its directory, so that directory must not contain your code',
      )
    if (isServed)
      lines.push('Users can then download only the paths that you also name in "public_data"')
  }
  if (firstLoose !== undefined) {
    const { volume, setting, directory } =
      replica === PROCESSES
        ? { volume: DATA_DIR, setting: 'data: true', directory: '$DATA_DIR' }
        : { volume: 'data', setting: 'volumes: [data:/data]', directory: '/data' }
    const written = posix.dirname(`../written${firstLoose}`)
    // An import replaces the whole volume, so the volume's files have to be part of it.
    const merging = volumes.includes(volume)
      ? [
          `  ${shell`muster volumes export ${volume} ../merged`}${fileOption}`,
          `  ${shell`cp -Rpn ${`${written}/.`} ../merged`}`,
        ]
      : []
    lines.push(
      `No volume can keep ${joinNames(loose.map(printable))} at that path. FIRST change the application's code or configuration so that it stores these files in ${directory}, and make sure that ${service} has "${setting}". Otherwise the application won't find its data after the move. Then copy the files into the volume:`,
      `  ${shell`muster deploy --remove --accept ${token}`}${fileOption}`,
      `  ${shell`muster volumes export ${toWrittenFilesVolumeName(replica)} ../written`}${fileOption}`,
      ...merging,
      `  ${shell`muster volumes import ${volume} ${merging.length > 0 ? '../merged' : written}`}${fileOption}`,
    )
  }
  return [
    ...lines,
    "If you don't need these files, and it is safe for every deploy to delete them:",
    `  ephemeral: ${formatYamlList(ephemeral)}`,
  ]
}

function dataTransferInstructions({ carryOver }: Carried, { fileOption }: Wording): string[] {
  if (carryOver === undefined) return []
  const { formerName, mustRemove, exports, imports, tokens } = carryOver
  const removal = `  ${shell`muster deploy --remove`}${fileOption}${formerName ? `    # with "name: ${formerName}" in muster.yaml` : ''}`
  const accepted = tokens.map(token => shell` --accept ${token}`).join('')
  return [
    'To transfer the data, run these commands. The application is down until the import has deployed the new release. Before the import, check that the files are where the new release looks for them:',
    ...(mustRemove ? [removal] : []),
    ...exports.map(pair => `  ${shell`muster volumes export ${pair}`}${fileOption}`),
    `  ${shell`muster volumes import ${imports.flat()}`}${accepted}${fileOption}`,
  ]
}

function tableLines(rows: readonly Names[]): string[] {
  const columnWidth = (column: number) => Math.max(...rows.map(row => row[column]?.length ?? 0))
  return rows.map(
    row =>
      `  ${printable(
        row
          .map((cell, at) => cell.padEnd(columnWidth(at)))
          .join('  ')
          .trimEnd(),
      )}`,
  )
}

function listSnapshotsHint({ fileOption }: Pick<Wording, 'fileOption'>): string {
  return `To list the snapshots: muster backup${fileOption} --list`
}

/**
 * Returns a shell command that changes a database's password, or undefined if `variable` isn't a known
 * password variable. The command runs in the database's image. It logs in with the old password from
 * the environment, and prompts for the new one.
 */
function buildPasswordCommand(variable: string, service: string): string | undefined {
  const [, product, root] = /^(POSTGRES|MYSQL|MARIADB)_(ROOT_)?PASSWORD$/.exec(variable) ?? []
  if (product === undefined) return undefined
  if (product === 'POSTGRES')
    return `PGPASSWORD=$${variable} psql -h ${service} -U "\${POSTGRES_USER:-postgres}" -d postgres -c "\\password"`
  // Use SQL, because `mysqladmin` needs privileges that an ordinary user lacks. Only MariaDB executes
  // the `M!` comments, so the same statement works in MySQL too. The images create two root accounts,
  // so both are changed.
  const read = String.raw`printf "New password: "; p=$(head -n 1 | sed "s/[\\\"]/\\\\&/g")`
  const sql = ['', ...(root ? [' FOR root@localhost'] : [])].map(
    account => String.raw`SET PASSWORD${account} = /*M! PASSWORD( */ \"$p\" /*M! ) */`,
  )
  return `${read}; MYSQL_PWD=$${variable} $(command -v mariadb || echo mysql) -h ${service} -u ${root ? 'root' : `"$${product}_USER"`} -e "${sql.join('; ')}"`
}

/** Returns a short description of one of the choices that a refusal offers. */
export function choiceText(
  choice: { snapshot: ListedSnapshot } | { replica: string } | { on: string },
): string {
  if ('snapshot' in choice)
    return `Load the snapshot ${snapshotRow(choice.snapshot).slice(0, 5).join('  ')}`
  return 'replica' in choice
    ? `Use the files of ${choice.replica}`
    : `Continue with the copy on ${choice.on}`
}

export function restoreHostHint(host: string, { fileOption }: Pick<Wording, 'fileOption'>): string {
  return (
    shell`If that host is lost, restore its data on another host: muster restore --from ${host}` +
    fileOption
  )
}

function unreadableRepositoryText(problem: string): string {
  return `cannot read backup.repository. Check that setting, backup.password and backup.env: ${problem}`
}

function volumeText({ volume, on }: VolumeOnHost): string {
  return `the volume ${volume} on ${on}`
}

function consentText({ token }: Consent): string {
  return shell`add --accept ${token}`
}

function replicaOrApplicationText(replica: string): string {
  return replica === PROCESSES ? 'the application' : replica
}

function writtenPathsSentence({ replica, paths }: Written): string {
  const names = paths.slice(0, 8).map(writtenPathText)
  return `${replicaOrApplicationText(replica)} has written ${joinNames([...names, ...(paths.length > 8 ? ['more'] : [])])}`
}

/**
 * Formats a path that the application wrote, for example `store (notes.db…)`. The result is sanitized,
 * so that a newline in a file name can't start a new line of output.
 */
export function writtenPathText({ path, example, kind }: WrittenPath): string {
  return printable(
    shorten(kind === 'file' ? path : `${path} (${example.slice(path.length + 1)}…)`, 300),
  )
}
