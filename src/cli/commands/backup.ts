import { messageOf, poll, printable, UsageError } from '../../base/tools/index.ts'
import { apiRequest } from '../../cluster/api/index.ts'
import {
  mergeSnapshotCopies,
  SNAPSHOT_COLUMNS,
  snapshotRow,
  WRITTEN_FILES,
} from '../../replicas/backups/index.ts'
import { type ApiOptions, resolveSocketPath } from '../options/api-options.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'
import { EXIT } from '../output/exit.ts'
import { resolveOutputFormat, print, printJson, printMessage } from '../output/output.ts'
import { formatTable } from '../output/table.ts'

type Host = { readonly label: string; readonly node?: string | undefined }
type Mode = { readonly list?: boolean; readonly verify?: boolean }

export const command: CommandSpec = {
  options: [
    option('--list', 'only list the snapshots, on the hosts and in backup.repository'),
    option('--verify', 'also restore the latest snapshots into a scratch directory, and check them'),
  ],
  notes: `The backup runs on the hosts, so it continues if you press Ctrl-C. A volume that has not changed gets no new snapshot.
The NUMBER column shows a snapshot's generation and sequence number, which determine the order of snapshots.
The exit status is 0 if the latest snapshot of every volume is stored on the volume's host, on the backup host and in backup.repository.
The data that the application has written outside its volumes is backed up as the volume written:ALL.`,
  examples: ['muster backup', 'muster backup --list', 'muster backup --verify'],
  connection: 'api',
  remote: { takesApplication: 'always' },
  async run(options: ApiOptions & Mode, [application]) {
    if (options.list && options.verify) throw new UsageError('use either --list or --verify')
    if (application === undefined)
      throw new UsageError(
        "run this command in your application's directory. On a host, name the application, as in: muster backup shop",
      )
    const socket = resolveSocketPath(options)
    const { hosts, hasVolumes } = await apiRequest(socket, 'GET /internal/backup-hosts', {
      application,
    })
    const report = await collectSnapshotReports(socket, application, hosts, options)
    const problems = new Set(report.problems)
    const all = mergeSnapshotCopies(report.places)
    const backups = all.filter(({ reason }) => reason === undefined)
    const latest = [...Map.groupBy(backups, ({ volume, ip }) => `${volume} ${ip}`).values()].flatMap(
      same => same.slice(0, 1),
    )
    if (!options.list && !hasVolumes && latest.every(({ volume }) => volume !== WRITTEN_FILES))
      problems.add(
        `there is nothing to take a snapshot of, because ${application} has no volume and has written no data elsewhere`,
      )
    const snapshots = (options.list ? all : latest)
      .toReversed()
      .sort((a, b) => a.volume.localeCompare(b.volume))
    if (resolveOutputFormat(options) === 'json')
      printJson({ snapshots, problems: [...problems], warnings: report.warnings })
    else if (snapshots.length === 0) print(`${application} has no snapshots`)
    else print(formatTable([SNAPSHOT_COLUMNS, ...snapshots.map(snapshotRow)]))
    for (const line of [...problems, ...report.warnings.map(text => `warning: ${text}`)])
      printMessage(printable(line))
    if (!options.list && (problems.size > 0 || snapshots.length === 0)) process.exitCode = EXIT.failed
  },
}

/**
 * Collects the snapshot lists from all hosts. Unless `list` is set, it first has the hosts take
 * new snapshots, copy them to the backup hosts and, with `verify`, restore them as a test.
 */
async function collectSnapshotReports(
  socket: string,
  application: string,
  hosts: readonly Host[],
  { list: onlyLists = false, verify = false }: Mode,
) {
  const problems: string[] = []
  const onEachHost = async <T>(ask: (request: { application: string; node: string }) => Promise<T>) => {
    const results = hosts.map(async ({ label: host, node }) => {
      try {
        if (node === undefined) throw new Error('it does not answer')
        return [{ host, ...(await ask({ application, node })) }]
      } catch (failure) {
        problems.push(`${host}: ${messageOf(failure)}`)
        return []
      }
    })
    return (await Promise.all(results)).flat()
  }
  const phases = [
    { message: 'taking snapshots', flags: {} },
    {
      message: hosts.length > 1 && 'copying the snapshots to the backup hosts',
      flags: { isPull: true },
    },
    ...(verify ? [{ message: 'restoring the snapshots as a test', flags: { isVerify: true } }] : []),
  ]
  for (const { message, flags } of onlyLists ? [] : phases) {
    if (message) printMessage(message)
    await onEachHost(async request => {
      await apiRequest(socket, 'POST /internal/backups', { ...request, ...flags })
      await poll(async () => !(await apiRequest(socket, 'GET /internal/backups', request)).isBusy, {
        pauseMs: 200,
      })
    })
  }
  const reports = await onEachHost(request => apiRequest(socket, 'GET /internal/backups', request))
  const offsite = await onEachHost(request =>
    apiRequest(socket, 'GET /internal/offsite-backups', request).catch((cause: unknown) => {
      throw new Error(`cannot list backup.repository: ${messageOf(cause)}`, { cause })
    }),
  )
  for (const { host, problems: own } of reports)
    for (const { task, text, isTest } of own)
      if (verify || !isTest) problems.push(`${host}: the ${task} failed: ${text}`)
  for (const { host } of reports.filter(({ dataOutside }) => dataOutside === 'found'))
    problems.push(
      `${host}: the backup is INCOMPLETE, because it leaves out data that the application wrote outside its volumes. Run muster deploy to move that data into a volume`,
    )
  for (const { host } of reports.filter(({ dataOutside }) => dataOutside === 'unknown' && !onlyLists))
    problems.push(
      `${host}: the backup may be INCOMPLETE, because Muster could not check for data outside the volumes. If no deploy is in progress, run muster deploy to see why the check failed`,
    )
  const places = [
    ...reports.map(({ host, snapshots }) => ({ host, isOffsite: false, snapshots })),
    ...offsite.map(({ host, snapshots }) => ({ host, isOffsite: true, snapshots })),
  ]
  return { places, problems, warnings: reports.flatMap(({ warnings }) => warnings) }
}
