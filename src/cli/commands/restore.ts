import { findHost, labelOf } from '../../application/index.ts'
import { printable, UsageError } from '../../base/tools/index.ts'
import { manualFolder } from '../../deploy/index.ts'
import { usesOf } from '../../replicas/applications/index.ts'
import { DEPLOY_OPTIONS, deploy } from '../client/deploy.ts'
import { loadApplication } from '../options/application-files.ts'
import { type CommandSpec, listOption, option } from '../options/command-spec.ts'
import { toSnapshotId } from '../options/snapshot-id.ts'
import { parseTime } from '../options/history-time.ts'

type RestoreOptions = Parameters<typeof deploy>[0] & {
  readonly from?: string
  readonly to?: string
  readonly time?: string
  readonly volume?: readonly string[]
  readonly snapshot?: readonly string[]
}

export const command: CommandSpec = {
  options: [
    option('--from <HOST>', 'bring the data of this silent host back on another one'),
    option('--to <HOST>', 'the host that gets the data (default: its own, or the one with the copy)'),
    option('--time <TIME>', 'take the last snapshot before this time, such as 2h or 2027-01-02T03:00Z'),
    listOption('--volume <NAME>', 'restore only this volume'),
    listOption('--snapshot <ID>', 'restore this snapshot, as muster backup --list shows it'),
    option(
      '--yes',
      'ask no question; with --from, that says that the host is off if SSH does not reach it',
    ),
    ...DEPLOY_OPTIONS,
    option('--force', 'also deploy older code or secrets'),
  ],
  notes: `By default it restores the latest snapshot of each volume. It shows which one, and asks. It also deploys the last commit, so it needs the secrets.
The data that it replaces becomes a snapshot, so you can undo a restore with --snapshot.
APPLICATION only guards against the wrong folder or file. See ${manualFolder()}/guides/backups.md`,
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
    const [from, to] = [options.from, options.to].map(host =>
      host === undefined ? host : labelOf(host),
    )
    const known = usesOf(application.services).map(use => use.name)
    const skipped = [...skip, ...(from && findHost(hosts, from) ? [from] : [])]
    const problem = [
      (name ?? application.name) !== application.name &&
        `this is ${application.name}, and not ${name}. Add its --file, or go to its folder`,
      to !== undefined &&
        (!findHost(hosts, to) || skipped.map(labelOf).includes(to)) &&
        `--to: ${to} is not in "hosts", or is left out`,
      from &&
        hosts.every(host => labelOf(host) === from) &&
        `${from} is the only host. Add a new one to "hosts"`,
      snapshots.length > 0 && time !== undefined && 'use either --snapshot or --time',
      ...volumes.map(
        volume => !known.includes(volume) && `--volume: ${volume} is none of ${known.join(', ')}`,
      ),
    ].find(Boolean)
    if (problem) throw new UsageError(printable(problem))
    const timeMs = time === undefined ? undefined : parseTime('--time', time, Date.now())
    const restart = application.services.map(service => service.name)
    await deploy(
      {
        ...options,
        skip: skipped,
        restart,
        restore: { volumes, snapshots: snapshots.map(toSnapshotId), from, to, timeMs },
      },
      application,
    )
  },
}
