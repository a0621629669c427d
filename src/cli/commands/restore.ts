import { findHost, toHostLabel } from '../../application/index.ts'
import { printable, UsageError } from '../../base/tools/index.ts'
import { manualDirectory } from '../../deploy/index.ts'
import { ACCEPT, deploy } from '../client/deploy.ts'
import { loadApplication } from '../options/application-files.ts'
import { type CommandSpec, fileOption, listOption, option } from '../options/command-spec.ts'
import { parseTime } from '../options/history-time.ts'
import { toSnapshotId } from '../options/snapshot-id.ts'

type RestoreOptions = Parameters<typeof deploy>[0] & {
  readonly from?: string
  readonly time?: string
  readonly volume?: readonly string[]
  readonly snapshot?: readonly string[]
}

export const command: CommandSpec = {
  options: [
    fileOption(),
    option(
      '--from <HOST>',
      'recover from the loss of the specified host by restoring its volumes on its backup host',
    ),
    option(
      '--time <TIME>',
      'use the last snapshot before this time, such as 2h (two hours ago) or 2027-01-02T03:00Z',
    ),
    listOption('--volume <NAME>', 'restore only this volume'),
    listOption('--snapshot <ID>', 'restore the snapshot with this ID (see muster backup --list)'),
    listOption('--skip <HOST>', 'continue without the specified host if it is down'),
    ACCEPT,
    option(
      '--yes',
      'do not ask for confirmation; with --from, also assume that the lost host is powered off if SSH cannot reach it',
    ),
    option('--verbose', 'print every step'),
  ],
  notes: `By default, Muster restores the latest snapshot of every volume. It shows you the snapshots and asks for confirmation first.
A restore changes only data and keeps the release that is already on the hosts, so it needs SSH but no secrets, build or git.
The data that it replaces becomes a snapshot, so you can undo a restore with --snapshot.
APPLICATION is only a safety check: the restore is refused if the current directory or file describes another application. See ${manualDirectory()}/guides/backups.md`,
  examples: [
    'muster restore --time 2h',
    'muster restore shop --from 203.0.113.10',
    'muster restore --snapshot 3f9a1c2e',
  ],
  connection: 'none',
  async run(options: RestoreOptions, [name]) {
    const { volume: volumes = [], snapshot: snapshots = [], time, skip = [] } = options
    const application = loadApplication(options)
    const hosts = application.hosts.map(({ destination }) => destination)
    const from = options.from === undefined ? undefined : toHostLabel(options.from)
    const problem = [
      (name ?? application.name) !== application.name &&
        `the application here is ${application.name}, not ${name}. Select the right one with --file, or change to its directory`,
      from &&
        hosts.every(host => toHostLabel(host) === from) &&
        `${from} is the only host. Replace it with a new host under "hosts" in muster.yaml, then run muster deploy, which offers to restore the snapshots in backup.repository`,
      snapshots.length > 0 && time !== undefined && 'use either --snapshot or --time',
    ].find(Boolean)
    if (problem) throw new UsageError(printable(problem))
    const timeMs = time === undefined ? undefined : parseTime('--time', time, Date.now())
    const restore = { volumes, snapshots: snapshots.map(toSnapshotId), from, timeMs }
    const skipped = [...skip, ...(from && findHost(hosts, from) ? [from] : [])]
    // Skip the canary check, because this release has run before. Even if it responds with errors, a
    // rollback wouldn't help, because it would return to the state in which the application is stopped.
    await deploy(
      { ...options, skip: skipped, restore, canaryTime: '0', ignoreErrors: true },
      application,
    )
  },
}
