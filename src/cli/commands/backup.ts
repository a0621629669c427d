import {
  formatAge,
  formatBytes,
  groupBy,
  messageOf,
  poll,
  printable,
  UsageError,
} from '../../base/tools/index.ts'
import { apiRequest } from '../../cluster/api/index.ts'
import type { Snapshot } from '../../replicas/backups/schema.ts'
import { type ApiOptions, socketOf } from '../options/api-options.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'
import { EXIT } from '../output/exit.ts'
import { formatOf, print, printJson, printMessage } from '../output/output.ts'
import { formatTable } from '../output/table.ts'

type Stored = Snapshot & { readonly host: string }

export const command: CommandSpec = {
  options: [option('--list', 'only list the snapshots that the hosts have')],
  notes: `The agents do the work, so Ctrl-C ends only the wait. A volume that has not changed keeps its snapshot.
Exit status 0: each snapshot is made, and has reached the other host and backup.repository.`,
  examples: ['muster backup', 'muster backup --list'],
  connection: 'api',
  remote: { takesApplication: 'always' },
  async run(options: ApiOptions & { readonly list?: boolean }, [application]) {
    if (application === undefined)
      throw new UsageError('name the application, as in: muster backup shop')
    const socket = socketOf(options)
    const { hosts, hasVolumes } = await apiRequest(socket, 'GET /internal/backup-hosts', {
      application,
    })
    const problems = new Set(
      options.list || hasVolumes ? [] : [`${application} does not run, or has no volume`],
    )
    let [stored, failed]: [Stored[], string[]] = [[], []]
    const ask = async ({ label: host, node }: (typeof hosts)[number], isPull: boolean | undefined) => {
      if (node === undefined) throw new Error('it does not answer')
      if (isPull !== undefined)
        await apiRequest(socket, 'POST /internal/backups', { application, node, isPull })
      const read = () => apiRequest(socket, 'GET /internal/backups', { application, node })
      const report = await poll(
        () => read().then(now => (isPull === undefined || !now.isBusy) && now),
        { pauseMs: 200 },
      )
      stored.push(...(report?.snapshots ?? []).map(snapshot => ({ ...snapshot, host })))
      failed.push(
        ...(report?.problems ?? []).map(({ task, text }) => `${host}: the ${task} has failed: ${text}`),
      )
    }
    for (const isPull of options.list ? [undefined] : [false, true]) {
      if (!options.list && (!isPull || hosts.length > 1))
        printMessage(isPull ? 'copying them to the other hosts' : 'making the snapshots')
      ;[stored, failed] = [[], []]
      await Promise.all(
        hosts.map(host =>
          ask(host, isPull).catch(failure => problems.add(`${host.label}: ${messageOf(failure)}`)),
        ),
      )
    }
    const all = joinCopies(stored)
    const snapshots = options.list
      ? all
      : [...groupBy(all, ({ volume }) => volume).values()].flatMap(same => same.slice(-1))
    for (const problem of [...problems, ...failed]) printMessage(printable(problem))
    if (formatOf(options) === 'json') printJson({ snapshots, problems: [...problems, ...failed] })
    else print(snapshots.length === 0 ? `${application} has no snapshots` : snapshotsText(snapshots))
    if (!options.list && (problems.size + failed.length > 0 || snapshots.length === 0))
      process.exitCode = EXIT.failed
  },
}

/** Lists each snapshot once, the oldest first. */
function joinCopies(stored: readonly Stored[]) {
  return [...groupBy(stored, ({ id, original = id }) => original).values()]
    .map(copies => {
      const [{ volume, generation, atMs, untilMs, bytes }] = copies.toSorted(
        (a, b) => b.untilMs - a.untilMs,
      ) as [Stored]
      return { volume, generation, atMs, untilMs, bytes, hosts: copies.map(({ host }) => host).sort() }
    })
    .sort((a, b) => a.atMs - b.atMs)
}

function snapshotsText(snapshots: ReturnType<typeof joinCopies>): string {
  const rows = snapshots.map(({ volume, atMs, untilMs, bytes, hosts }) => [
    new Date(atMs).toISOString().replace('.000', ''),
    `${formatAge(Math.max(0, Date.now() - untilMs))} ago`,
    volume,
    formatBytes(bytes),
    hosts.join(', '),
  ])
  return formatTable([['TIME', 'CURRENT UNTIL', 'VOLUME', 'SIZE', 'ON'], ...rows])
}
