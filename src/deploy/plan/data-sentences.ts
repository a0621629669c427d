/** The words of a plan about data. `sentences.ts` has the rules for these rows. */
import { formatBytes, shell, writeDuration } from '../../base/tools/index.ts'
import { joinNames } from '../../base/tools/sentences.ts'
import type { WrittenPath } from '../../host/supervisor/index.ts'
import { DATA_DIR, PROCESSES } from '../../replicas/applications/index.ts'
import type { Method } from '../../replicas/backups/schema.ts'
import { timeText } from '../../replicas/cron/sentences.ts'

/** A new volume at this path gets the files that a container has written among those of its image. */
export const LOOSE_FILES_FOLDER = '/kept'

type Wording = { fileOption: string; manual: string }
type Names = readonly string[]
type Named = { volume: string; on: string }
type Doubt<Fields = object> = Named & {
  consent: { option: 'abandon' | 'confirm'; value: string }
} & Fields
type Writer<Fields> = { host: string; replica: string } & Fields
type Written = Writer<{ paths: readonly WrittenPath[] }>
type Lines = { service: string; keep: Names; ephemeral: Names; hasScale: boolean; isServed: boolean }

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
    left: Doubt<{
      service: string
      paths: Names
      dropped: Names
      instead: readonly (Named & { isOlder: boolean })[]
    }>,
    { manual, fileOption }: Wording,
  ) => {
    const { volume, on, service, paths, dropped, instead } = left
    const others = instead.map(each => `${each.isOlder ? 'the older data of ' : ''}${volumeText(each)}`)
    const moves = instead.some(each => each.volume === volume)
    const line =
      volume !== DATA_DIR
        ? `volumes: ${listText(paths.map(path => `${volume}:${path}`))}`
        : `data: ${paths.length > 0 ? listText(paths) : true}`
    return [
      `${volumeText(left)} has the data of ${service}, and this release would ${others.length > 0 ? `start on ${joinNames(others)} in its place` : `leave ${joinNames(dropped) || 'it'} unused`}`,
      moves
        ? `To keep the data, keep ${on} in "hosts", and give the service: hosts: [${on}]. To move it: ${manual}/guides/data.md#move-a-volume\n${toRestore(on, { fileOption })}`
        : `To keep the data, keep this in the service: ${line}`,
      `To go on WITHOUT that data, ${consentText(left)}. Its files are not deleted`,
    ].join('\n')
  },
  'volume-remounted': (doubt: Doubt<{ service: string; from: string; to: string }>) =>
    `${volumeText(doubt)} has the data at ${doubt.from}, and this release has ${doubt.to}. So ${doubt.service} may start empty. To keep the data, keep ${doubt.from}\nIf you have made sure that ${doubt.service} finds it at the new path, ${consentText(doubt)}`,
  'volume-lost': (doubt: Doubt<{ hasFiles: boolean }>, { fileOption }: Wording) =>
    `${volumeText(doubt)} is gone${doubt.hasFiles ? ', and nobody knows how old the files in its place are' : ''}. If it is on a disk of its own, mount that. To restore a backup: ${shell`muster restore --volume ${doubt.volume}`}${fileOption}\nTo start ${doubt.hasFiles ? 'on these files' : 'EMPTY'}, ${consentText(doubt)}`,
  'volume-has-backup': (doubt: Doubt<{ atMs: number }>, { fileOption }: Wording) =>
    `no host knows the volume ${doubt.volume}, but backup.repository has it from ${timeText(doubt.atMs)}. To bring it back: muster restore${fileOption}\nTo start WITHOUT that data, ${consentText(doubt)}`,
  'nothing-to-restore': (
    { undoes, problem }: { undoes: boolean; problem: string | undefined },
    { fileOption }: Wording,
  ) =>
    undoes
      ? `the hosts of these volumes have no data that a restore has replaced. To see what all hosts have: muster volumes${fileOption}`
      : `${problem ? `${offsiteText(problem)}\n` : ''}no snapshot that can be reached fits these options. To see those on the hosts: muster backup${fileOption} --list`,
  'not-a-data-host': ({ from, hosts }: { from: string; hosts: Names }) =>
    `--from: no volume is known on ${from}. That option takes the names in "hosts", and the data is on ${joinNames(hosts)}`,
  'two-changes': ({ volume }: { volume: string }) =>
    `this deploy would move written files into the volume ${volume}, and also replace it. Add the new path in a deploy of its own`,
  'volume-host-skipped': (named: Named) =>
    `${volumeText(named)} is new, so that host cannot be skipped`,
  'volume-unknown-to-release': (doubt: Doubt<{ service: string }>) =>
    `the files of ${doubt.service} are in ${LOOSE_FILES_FOLDER} now, and that release does not look there. To keep them, revert the other changes, and deploy\nTo go on WITHOUT ${volumeText(doubt)}, ${consentText(doubt)}`,
  'volume-older': (doubt: Doubt) =>
    `this release would start on data that an earlier deploy has left in ${volumeText(doubt)}. It lacks all that was written since. If you want that, ${consentText(doubt)}`,
  'volume-split': (doubt: Doubt<{ to: string }>) =>
    `${volumeText(doubt)} has data, and ${doubt.to} would start without it. Hosts do not share a volume. To keep it for all visitors, give its services: hosts: [${doubt.on}]\nIf ${doubt.to} shall have other data, ${consentText(doubt)}`,
  'volume-of-other-name': (doubt: Doubt<{ other: string }>) =>
    `${volumeText(doubt)} was used by ${doubt.other}. If you have renamed that application, it would start without it. To keep the data, keep: name: ${doubt.other}\nIf this is another application, or to go on WITHOUT that data, ${consentText(doubt)}. Its files are not deleted`,
  'volume-not-empty': (doubt: Doubt) =>
    `this deploy would move written files into ${volumeText(doubt)}, which has files already. Give them a volume of their own\nTo mix both, or to complete an interrupted move, ${consentText(doubt)}. A file that is replaced is set aside`,
  'no-room-for-copy': (doubt: Doubt<{ service: string; bytes: number }>) =>
    `${doubt.service} gets a new image, so ${volumeText(doubt)} is copied first. Free ${formatBytes(doubt.bytes)} there\nWithout a copy, a failure can destroy the data. If you have a backup, ${consentText(doubt)}`,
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
  'written-files': (written: Written & { lines: Lines | undefined }) =>
    [
      `${writtenText(written)}, which no volume of the application keeps`,
      ...(written.lines ? linesText(written, written.lines) : []),
      `To go on WITHOUT these files, add --set-aside. They are not deleted`,
    ].join('\n'),
  'written-files-differ': ({ volume, replicas }: { host: string; volume: string; replicas: Names }) =>
    `${joinNames(replicas)} each have their own files for the volume ${volume}. Say whose count, as by: ${shell`--move-from ${replicas[0] ?? ''}`}. The others are set aside`,
  'written-files-unread': ({ replica, problem }: Writer<{ problem: string }>) =>
    `${writerText(replica)} may have written data outside of the volumes, but: ${problem}\nTo go on without such files, add --set-aside`,
}

const WAITS: Record<Method, string> = {
  postgres: '',
  mysql: '. Writers wait meanwhile if a table is not InnoDB',
  paused: '. Its database PAUSES for some seconds each time',
  files: '. If it has a busy SQLite database without WAL, writers wait while that is copied',
}

export const DATA_NOTES = {
  'first-backup': (
    first: Named & {
      method: Method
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
    `warning: ${volumeText(path)} is a path of the host, so it has NO BACKUP. For one, write: backup: { include: ${listText([path.volume])} }`,
  'keep-backup-password': (_fields: object) =>
    'note: KEEP THE VALUE OF backup.password outside of this computer and of the hosts, with your other secrets. Without it, nobody can read backup.repository',
  'data-host-skipped': (named: Named, wording: Wording) =>
    `warning: ${volumeText(named)} stays there, so its services are DOWN while that host is. ${toRestore(named.on, wording)}`,
  'older-copy-kept': (named: Named) =>
    `note: ${volumeText(named)} is from before a restore, and may have writes that no other copy has. Look into it before you delete it`,
  'offsite-unread': ({ problem }: { problem: string }) => `warning: ${offsiteText(problem)}`,
  'volume-not-restored': ({ volume }: { volume: string }) =>
    `warning: the volume ${volume} is NOT restored, because nothing fits it`,
  'hosts-overridden': ({ service, to }: { service: string; to: string }) =>
    `note: ${service} will run on ${to}. Write that into its "hosts", or the next deploy moves it back`,
  'volume-abandoned': (left: Named, { fileOption }: Wording) =>
    `warning: this release goes on without the data in ${volumeText(left)}. To find or delete it: muster volumes${fileOption}`,
  'written-files-aside': (written: Written) =>
    `warning: ${writtenText(written)}. That is set aside, and the next release starts without it`,
  'written-files-unknown': ({ replica, problem }: Writer<{ problem: string }>) =>
    `warning: nobody knows what ${writerText(replica)} has written, and the next release starts without it: ${problem}`,
  'clean-keeps-data': (_fields: object) =>
    'note: the volumes stay as they are. Look there for what an intruder has left',
}

function linesText(
  { replica, paths }: Written,
  { service, keep, ephemeral, hasScale, isServed }: Lines,
): string[] {
  const loose =
    replica === PROCESSES ? [] : paths.flatMap(({ path, kind }) => (kind === 'file' ? path : []))
  return [
    `To keep it, ${hasScale ? 'remove "scale", and ' : ''}give ${service} this line. The deploy then moves the files, and ${service} runs on one host:`,
    `  ${replica === PROCESSES ? 'data' : 'volumes'}: ${listText(keep)}`,
    ...(loose.length > 0
      ? [
          `A volume cannot hold a file among those of the image. So in the same deploy, CHANGE THE APPLICATION to look for ${joinNames(loose.slice(0, 5))} in ${LOOSE_FILES_FOLDER}`,
        ]
      : []),
    ...(replica !== PROCESSES && loose.length < paths.length
      ? [
          'A volume hides all that later images have in its folder. So that folder must not have your code',
        ]
      : []),
    ...(isServed
      ? ['Visitors can then download only the paths that you also name in "public_data"']
      : []),
    'If it is no data, and each deploy may delete it:',
    `  ephemeral: ${listText(ephemeral)}`,
  ]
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
  return `${writerText(replica)} has written ${joinNames([...names, ...(paths.length > 8 ? ['more'] : [])])}`
}

/** An application chooses the names of its files, so they are quoted for YAML. */
function listText(items: Names): string {
  return `[${items.map(item => (/^[a-z./][\w./:-]*\w$/i.test(item) ? item : JSON.stringify(item))).join(', ')}]`
}
