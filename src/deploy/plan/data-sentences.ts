/** The words of a plan about data. `sentences.ts` has the rules for these rows. */
import { posix } from 'node:path'
import { formatBytes, printable, shell, shorten, writeDuration } from '../../base/tools/index.ts'
import { joinNames } from '../../base/tools/sentences.ts'
import { DATA_DIR, type Obstacle, type WrittenPath } from '../../host/volumes/index.ts'
import type { Engine } from '../../host/volumes/schema.ts'
import { type Advice, PROCESSES, writtenVolumeOf, yamlList } from '../../replicas/applications/index.ts'
import { type ListedSnapshot, SNAPSHOT_COLUMNS, snapshotRow } from '../../replicas/backups/index.ts'
import { timeText } from '../../replicas/cron/sentences.ts'
import type { CarryOver } from './carry-over.ts'

type Wording = { fileOption: string; manual: string }
type Names = readonly string[]
type Named = { volume: string; on: string }
type Doubt<Fields = object> = Named & {
  consent: { option: 'abandon' | 'confirm'; value: string }
} & Fields
type Writer<Fields> = { host: string; replica: string } & Fields
type Written = Writer<{ paths: readonly WrittenPath[] }>
type Carried = { carryOver?: CarryOver }

const OBSTACLES: Record<Obstacle, string> = {
  'bind-mount-has-files': 'it is a bind mount that has files',
  'mount-point': 'it is a mount point',
  'other-driver': 'it is not a directory on this host',
  'unsafe-parent': 'a container, or a user other than root, can change its parent directory',
}

export const DATA_REFUSALS = {
  'data-host-unclear': ({
    service,
    hosts,
    isTrusted,
  }: {
    service: string
    hosts: Names
    isTrusted: boolean
  }) =>
    `${service} has data, so it runs on one host. ${isTrusted ? 'But it has' : 'No balancer confirms that it has'} files on ${joinNames(hosts)}. Name the host whose files count, in the service: hosts: [${hosts[0]}]${hosts.length > 1 ? '\nThe others keep their files, but nothing uses them' : ''}`,
  'volume-left': (
    left: Doubt<
      {
        service: string
        paths: Names
        dropped: Names
        instead: readonly (Named & { isOlder: boolean })[]
      } & Carried
    >,
    wording: Wording,
  ) => {
    const { manual, fileOption } = wording
    const { volume, on, service, paths, dropped, instead } = left
    const others = instead.map(each => `${each.isOlder ? 'the older data of ' : ''}${volumeText(each)}`)
    const moves = instead.some(each => each.volume === volume)
    const line =
      volume !== DATA_DIR
        ? `volumes: ${yamlList(paths.map(path => `${volume}:${path}`))}`
        : `data: ${paths.length > 0 ? yamlList(paths) : true}`
    return [
      `${volumeText(left)} has the data of ${service}, and this release would ${others.length > 0 ? `start on ${joinNames(others)} in its place` : `leave ${joinNames(dropped) || 'it'} unused`}`,
      moves
        ? `To keep the data, keep ${on} in "hosts", and give the service: hosts: [${on}]. To move it: ${manual}/guides/data.md#move-a-volume\n${toRestore(on, { fileOption })}`
        : `To keep the data, keep this in the service: ${line}`,
      ...carryOverText(left, wording),
      `To go on WITHOUT that data, ${consentText(left)}. Its files are not deleted`,
    ].join('\n')
  },
  'volume-remounted': (doubt: Doubt<{ service: string; from: string; to: string }>) =>
    `${volumeText(doubt)} has the data at ${doubt.from}, and this release has ${doubt.to}. So ${doubt.service} may start empty. To keep the data, keep ${doubt.from}\nIf you have made sure that ${doubt.service} finds it at the new path, ${consentText(doubt)}`,
  'volume-lost': (doubt: Doubt<{ hasFiles: boolean }>, { fileOption }: Wording) =>
    `${volumeText(doubt)} is gone${doubt.hasFiles ? ', and nobody knows how old the files in its place are' : ''}. If it is on a disk of its own, mount that. To restore a backup: ${shell`muster restore --volume ${doubt.volume}`}${fileOption}\nTo start ${doubt.hasFiles ? 'on these files' : 'EMPTY'}, ${consentText(doubt)}`,
  'volume-has-backup': (doubt: Doubt<{ atMs: number }>, { fileOption }: Wording) =>
    `no host knows the volume ${doubt.volume}, but backup.repository has it from ${timeText(doubt.atMs)}. To bring it back: muster restore${fileOption}, which lists its snapshots\nTo start WITHOUT that data, ${consentText(doubt)}`,
  'nothing-to-restore': ({ problem }: { problem: string | undefined }, wording: Wording) =>
    `${problem ? `${offsiteText(problem)}\n` : ''}no snapshot that can be reached fits these options. ${toList(wording)}`,
  'snapshot-unknown': (
    fields: { id: string; isAmbiguous: boolean; problem: string | undefined },
    wording: Wording,
  ) =>
    `${fields.problem ? `${offsiteText(fields.problem)}\n` : ''}${fields.isAmbiguous ? 'several snapshots have' : 'no snapshot has'} an ID that begins with ${fields.id}. ${toList(wording)}`,
  'snapshot-of-other-volume': (
    { id, volume }: { id: string; volume: string },
    { fileOption }: Wording,
  ) =>
    `the snapshot ${id} is of ${printable(volume)}, which is not a volume in muster.yaml. To get its files: ${shell`muster volumes export ${volume} DIRECTORY --snapshot ${id}`}${fileOption}`,
  'two-snapshots': ({ volume }: { volume: string }) =>
    `--snapshot names two snapshots of the volume ${volume}. Choose one`,
  'snapshot-needed': (
    {
      volume,
      candidates,
      count,
    }: { volume: string; candidates: readonly ListedSnapshot[]; count: number },
    { fileOption }: Wording,
  ) =>
    [
      `no host has a record of the volume ${volume}, so Muster can't tell which snapshot is the right one. Anyone who could write to the backups may have added some. These are the ${count > candidates.length ? `latest ${candidates.length} of ${count} ` : ''}candidates, with the latest last:`,
      ...tableLines([SNAPSHOT_COLUMNS, ...candidates.map(snapshotRow).reverse()]),
      `Name one snapshot for each volume: muster restore${fileOption} --snapshot ID`,
    ].join('\n'),
  'volume-not-replaceable': (
    fields: Named & { obstacle: Obstacle; isUpgrade: boolean },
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
  'bind-mount-shared': (doubt: Doubt<{ others: Names }>) =>
    `${volumeText(doubt)} has files that ${joinNames(doubt.others)} also writes to. If this is a staging copy, it would change production's data, so give it another path, or add :ro\nIf both applications should write there, ${consentText(doubt)}`,
  'not-a-data-host': ({ from, hosts }: { from: string; hosts: Names }) =>
    `--from: no volume is known on ${from}. That option takes the names in "hosts", and the data is on ${joinNames(hosts)}`,
  'two-changes': ({ volume }: { volume: string }) =>
    `this deploy would move written files into the volume ${volume}, and also replace it. Add the new path in a deploy of its own`,
  'volume-host-skipped': (named: Named) =>
    `${volumeText(named)} is new, so that host cannot be skipped`,
  'volume-older': (doubt: Doubt) =>
    `this release would start on data that an earlier deploy has left in ${volumeText(doubt)}. It lacks all that was written since. If you want that, ${consentText(doubt)}`,
  'volume-split': (doubt: Doubt<{ to: string }>) =>
    `${volumeText(doubt)} has data, and ${doubt.to} would start without it. Hosts do not share a volume. To keep it for all visitors, give its services: hosts: [${doubt.on}]\nIf ${doubt.to} shall have other data, ${consentText(doubt)}`,
  'volume-of-other-name': (doubt: Doubt<{ other: string } & Carried>, wording: Wording) =>
    [
      `${volumeText(doubt)} was used by ${doubt.other}. If you have renamed that application, it would start without it. To keep the data, keep: name: ${doubt.other}`,
      ...carryOverText(doubt, wording),
      `If this is another application, or to go on WITHOUT that data, ${consentText(doubt)}. Its files are not deleted`,
    ].join('\n'),
  'volume-not-empty': (doubt: Doubt) =>
    `this deploy would move written files into ${volumeText(doubt)}, which has files already. Give them a volume of their own\nTo mix both, ${consentText(doubt)}. The volume's present contents are kept as a snapshot`,
  'no-copy-for-image': (
    doubt: Doubt<{
      service: string
      obstacle: Obstacle | undefined
      bytes: number
      hasBackup: boolean
    }>,
    { fileOption }: Wording,
  ) =>
    [
      `${doubt.service} gets a new image, but Muster can't try it on a copy of ${volumeText(doubt)}, because ${doubt.obstacle ? OBSTACLES[doubt.obstacle] : `the disk lacks ${formatBytes(doubt.bytes)}`}. If the image fails on the volume itself, it can destroy the data`,
      doubt.hasBackup
        ? `To take a backup and then change the image in place, ${consentText(doubt)}`
        : `That volume has no backups, so first run: ${shell`muster volumes export ${doubt.volume} DIRECTORY`}${fileOption}\nThen, to change the image in place, ${consentText(doubt)}`,
    ].join('\n'),
  'credentials-change': (
    doubt: Doubt<{ service: string; variables: Names }>,
    { fileOption }: Wording,
  ) => {
    const { service, variables } = doubt
    const commands = variables.flatMap(name => passwordCommandOf(name, service) ?? [])
    return [
      `the image of ${service} reads ${joinNames(variables)} only when it makes a new database. Write the earlier value again, or first change it in the database`,
      ...commands.map(line => `  ${shell`muster run ${service}`}${fileOption} -- sh -c '${line}'`),
      `${commands.length > 0 ? 'That asks for the new password. New connections of the running release fail from then on. ' : ''}When it is changed, ${consentText(doubt)}`,
    ].join('\n')
  },
  'database-restarts': ({ services }: { services: Names }) =>
    `this release restarts or stops ${joinNames(services)}, which has data. To allow it, add${services.map(name => shell` --restart ${name}`).join('')}`,
  'written-files': (written: Written & { advice: Advice | undefined }, wording: Wording) =>
    [
      `${writtenText(written)}, which no volume of the application keeps`,
      ...(written.advice ? adviceText(written, written.advice, wording) : []),
      `To go on WITHOUT these files, add --set-aside. They are kept as a snapshot`,
    ].join('\n'),
  'link-replaced': (written: Written) =>
    [
      `${writtenText(written)}. That path is in "data", but the application has replaced its symlink, so these files are not in the volume`,
      'A program that saves a file by renaming another one does that. To keep the files, put their parent directory in "data" instead',
      'To go on with the older files in the volume, add --set-aside. The newer ones are kept as a snapshot, which you can export and import',
    ].join('\n'),
  'written-files-differ': ({ volume, replicas }: { host: string; volume: string; replicas: Names }) =>
    `${joinNames(replicas)} each have their own files for the volume ${volume}. Say whose count, as by: ${shell`--move-from ${replicas[0] ?? ''}`}. The others are set aside`,
  'written-files-unread': ({ replica, problem }: Writer<{ problem: string }>) =>
    `${writerText(replica)} may have written data outside of the volumes, but: ${printable(problem)}\nTo go on without such files, add --set-aside`,
}

const WAITS: Record<Engine, string> = {
  postgres: '',
  mysql: '. Writers wait meanwhile if a table is not InnoDB',
  paused: '. Its database PAUSES for some seconds each time',
  files: '. If it has a busy SQLite database without WAL, writers wait while that is copied',
}

export const DATA_NOTES = {
  'first-backup': (
    first: Named & {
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
        : ', but ONLY ON THAT HOST. That does not cover the loss of the host or its disk. Deploy with a second host, or set backup.repository'
    return `note: ${volumeText(first)}${bytes ? ` (${formatBytes(bytes)})` : ''} is backed up after this deploy, and then every ${writeDuration(intervalMs)}${copies}${WAITS[method]}`
  },
  'path-without-backup': (path: Named) =>
    `warning: ${volumeText(path)} is a bind mount, so it has NO BACKUP. For one, write: backup: { include: ${yamlList([path.volume])} }`,
  'keep-backup-password': (_fields: object) =>
    'note: KEEP THE VALUE OF backup.password outside of this computer and of the hosts, with your other secrets. Without it, nobody can read backup.repository',
  'data-host-skipped': (named: Named, wording: Wording) =>
    `warning: ${volumeText(named)} stays there, so its services are DOWN while that host is. ${toRestore(named.on, wording)}`,
  'older-copy-kept': (named: Named) =>
    `note: ${volumeText(named)} is from before a restore, and may have writes that no other copy has. Look into it before you delete it`,
  'image-waits': (
    { service, image, on }: Named & { service: string; image: string },
    { fileOption }: Wording,
  ) =>
    `note: ${image} is now another image on ${on} than the one that ${service} runs. To try it on a copy and switch to it: ${shell`muster deploy --restart ${service}`}${fileOption}`,
  'offsite-unread': ({ problem }: { problem: string }) => `warning: ${offsiteText(problem)}`,
  'volume-not-restored': ({ volume }: { volume: string }) =>
    `warning: the volume ${volume} is NOT restored, because nothing fits it`,
  'hosts-overridden': ({ service, to }: { service: string; to: string }) =>
    `note: ${service} will run on ${to}. Write that into its "hosts", or the next deploy moves it back`,
  'volume-abandoned': (left: Named, { fileOption }: Wording) =>
    `warning: this release goes on without the data in ${volumeText(left)}. To find or delete it: muster volumes${fileOption}`,
  'written-files-aside': (written: Written) =>
    `warning: ${writtenText(written)}. That is kept as a snapshot, and the next release starts without it`,
  'written-files-unknown': ({ replica, problem }: Writer<{ problem: string }>) =>
    `warning: nobody knows what ${writerText(replica)} has written, and the next release starts without it: ${problem}`,
  'clean-keeps-data': (_fields: object) =>
    'note: the volumes stay as they are. Look there for what an intruder has left',
}

function adviceText({ replica }: Written, advice: Advice, { fileOption }: Wording): string[] {
  const { service, keep, ephemeral, loose, hasScale, isServed } = advice
  const [firstLoose] = loose
  const lines: string[] = []
  if (keep.length > 0) {
    lines.push(
      `To keep ${firstLoose ? 'the directories' : 'it'}, ${hasScale ? 'remove "scale", and ' : ''}give ${service} this line. The deploy then moves the files, and ${service} runs on one host:`,
      `  ${replica === PROCESSES ? 'data' : 'volumes'}: ${yamlList(keep)}`,
    )
    if (replica !== PROCESSES)
      lines.push(
        'A volume hides all that later images have in its directory, so that directory must not have your code',
      )
    if (isServed)
      lines.push('Users can then download only the paths that you also name in "public_data"')
  }
  if (firstLoose !== undefined) {
    const [volume, setting] =
      replica === PROCESSES
        ? [DATA_DIR, 'data: true, and make it use $DATA_DIR']
        : ['data', 'volumes: [data:/data], and make it use /data']
    lines.push(
      `No volume can keep ${joinNames(loose.map(printable))} at that path. Give ${service} a new volume, for example with ${setting}. Then carry the files over:`,
      `  ${shell`muster deploy --remove --set-aside`}${fileOption}`,
      `  ${shell`muster volumes export ${writtenVolumeOf(replica)} ../written`}${fileOption}`,
      `  ${shell`muster volumes import ${volume} ${posix.dirname(`../written${firstLoose}`)}`}${fileOption}`,
    )
  }
  return [
    ...lines,
    'If it is not data, and each deploy may delete it:',
    `  ephemeral: ${yamlList(ephemeral)}`,
  ]
}

function carryOverText({ carryOver }: Carried, { fileOption }: Wording): string[] {
  if (carryOver === undefined) return []
  const { formerName, mustRemove, exports, imports, consents } = carryOver
  const removal = `  ${shell`muster deploy --remove`}${fileOption}${formerName ? `    # with "name: ${formerName}" in muster.yaml` : ''}`
  const abandon = consents.map(value => shell` --abandon ${value}`).join('')
  return [
    'To carry the data over, run these commands. The application is down until the import has deployed it. Before the import, check that the files are where the new release looks for them:',
    ...(mustRemove ? [removal] : []),
    ...exports.map(pair => `  ${shell`muster volumes export ${pair}`}${fileOption}`),
    `  ${shell`muster volumes import ${imports.flat()}`}${abandon}${fileOption}`,
  ]
}

function tableLines(rows: readonly Names[]): string[] {
  const widthOf = (column: number) => Math.max(...rows.map(row => row[column]?.length ?? 0))
  return rows.map(
    row =>
      `  ${printable(
        row
          .map((cell, at) => cell.padEnd(widthOf(at)))
          .join('  ')
          .trimEnd(),
      )}`,
  )
}

function toList({ fileOption }: Wording): string {
  return `To list the snapshots: muster backup${fileOption} --list`
}

/** Returns a line for the shell of a database's image. It has the old variables, and reads the new password. */
function passwordCommandOf(variable: string, service: string): string | undefined {
  const [, product, root] = /^(POSTGRES|MYSQL|MARIADB)_(ROOT_)?PASSWORD$/.exec(variable) ?? []
  if (product === undefined) return undefined
  if (product === 'POSTGRES')
    return `PGPASSWORD=$${variable} psql -h ${service} -U "\${POSTGRES_USER:-postgres}" -d postgres -c "\\password"`
  // `mysqladmin` needs more rights than an ordinary user has. Only MariaDB reads `/*M! */`, and the images make two roots.
  const read = String.raw`printf "New password: "; p=$(head -n 1 | sed "s/[\\\"]/\\\\&/g")`
  const sql = ['', ...(root ? [' FOR root@localhost'] : [])].map(
    account => String.raw`SET PASSWORD${account} = /*M! PASSWORD( */ \"$p\" /*M! ) */`,
  )
  return `${read}; MYSQL_PWD=$${variable} $(command -v mariadb || echo mysql) -h ${service} -u ${root ? 'root' : `"$${product}_USER"`} -e "${sql.join('; ')}"`
}

export function toRestore(host: string, { fileOption }: Pick<Wording, 'fileOption'>): string {
  return (
    shell`If that host is lost, bring its data back on another one: muster restore --from ${host}` +
    fileOption
  )
}

function offsiteText(problem: string): string {
  return `cannot read backup.repository. Check it, backup.password and backup.env: ${problem}`
}

function volumeText({ volume, on }: Named): string {
  return `the volume ${volume} on ${on}`
}

function consentText({ consent }: Doubt): string {
  return `add --${consent.option} ${shell`${consent.value}`}`
}

function writerText(replica: string): string {
  return replica === PROCESSES ? 'the application' : replica
}

function writtenText({ replica, paths }: Written): string {
  const names = paths
    .slice(0, 8)
    .map(({ path, example, kind }) =>
      kind === 'file' ? path : `${path} (${example.slice(path.length + 1)}…)`,
    )
    .map(name => printable(shorten(name, 300))) // a newline in a name must not start a line of its own
  return `${writerText(replica)} has written ${joinNames([...names, ...(paths.length > 8 ? ['more'] : [])])}`
}
