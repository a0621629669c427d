import { UsageError } from '../../base/tools/index.ts'
import { apiRequest } from '../../cluster/api/index.ts'
import type { VolumesOptions } from '../client/volume-actions.ts'
import { resolveSocketPath } from '../options/api-options.ts'
import { type CommandSpec, listOption, option } from '../options/command-spec.ts'
import { volumesText } from '../output/data-text.ts'
import { resolveOutputFormat, print, printJson } from '../output/output.ts'

const ACTIONS = ['export', 'import', 'delete']

export const command: CommandSpec = {
  options: [
    option('--snapshot <ID>', 'export or delete the snapshot with this ID (see muster backup --list)'),
    option('--yes', 'import or delete without asking for confirmation'),
    listOption(
      '--accept <TOKEN>',
      'for an import: allow a change that Muster refused (see muster deploy --accept)',
    ),
    option(
      '--force',
      'for an import: deploy even if the code or secrets are older than those on the hosts',
    ),
    listOption('--skip <HOST>', 'for an import: continue without a host that is down'),
  ],
  choices: ACTIONS,
  notes: `Without an action, the command lists the volumes.
export VOLUME DIRECTORY  writes the volume's files, or one SQL dump for each database, into a new directory on this machine.
import VOLUME PATH       replaces the volume's contents with a directory, a tar archive or a SQL dump. You can give several such pairs.
                         An import also deploys the last commit, and keeps the old contents as a snapshot.
delete VOLUME            deletes a volume that no service uses. With --snapshot, it deletes that snapshot instead.
Write APPLICATION/VOLUME for a volume of another application, for example after you rename yours.`,
  examples: [
    'muster volumes',
    'muster volumes export db ../dump --snapshot 3f9a',
    'muster volumes import uploads ./files',
    'muster volumes delete pgdata',
  ],
  connection: 'api',
  remote: {
    takesApplication: 'always',
    actions: {
      names: ACTIONS,
      run: async (application, options, args) =>
        (await import('../client/volume-actions.ts')).runVolumeAction(application, options, args),
    },
  },
  async run(options: VolumesOptions, [application, ...args]) {
    if (application === 'delete' && args.length === 1)
      return await (await import('../client/volume-actions.ts')).deleteLocalVolume(
        args[0] ?? '',
        options,
      )
    if (application === undefined)
      throw new UsageError(
        "run this command in your application's directory. On a host, name the application, as in: muster volumes shop",
      )
    if (args.length > 0 || options.snapshot !== undefined)
      throw new UsageError(
        ACTIONS.includes(application)
          ? "run this command in your application's directory"
          : `the action must be one of ${ACTIONS.join(', ')}; omit it to list the volumes`,
      )
    const list = await apiRequest(resolveSocketPath(options), 'GET /internal/volumes', { application })
    if (resolveOutputFormat(options) === 'json') printJson(list)
    else print(volumesText(list) || `${application} has no volumes`)
  },
}
