import { existsSync, readFileSync } from 'node:fs'
import { APPLICATION_FILE, openPointsIn, VARIABLES_FILE } from '../../application/index.ts'
import { shell, succeeds, UsageError } from '../../base/tools/index.ts'
import { manualFolder } from '../../deploy/index.ts'
import { type CommandSpec, listOption, option } from '../options/command-spec.ts'
import { DEPLOY_OPTIONS, deploy, IGNORE_ERRORS } from '../client/deploy.ts'
import type { FirstFileOptions } from '../client/first-file.ts'

export const command: CommandSpec = {
  options: [
    ...DEPLOY_OPTIONS,
    IGNORE_ERRORS,
    option('--remove', 'stop the application on all hosts; its data stays'),
    option('--dirty', 'also send changes that are not committed'),
    option('--force', 'also deploy older code or secrets'),
    option(
      '--clean',
      'after a break-in: build anew, stop all processes, then start. The application is down meanwhile',
    ),
    listOption('--hosts <HOST>', 'for the first muster.yaml: a host, as ssh takes it'),
    option('--domain <NAME>', 'for the first muster.yaml: the domain, or none'),
    option('--from <KIND>', 'for the first muster.yaml: compose, dockerfile or code'),
  ],
  notes: `It reads ./muster.yaml, and offers one if there is none: it reads what the repository declares, and asks for the rest. It needs ssh and git here, and on the hosts root or sudo.
The agents do the switch, so a lost connection stops nothing. Ctrl-C goes back.

Exit status 0: each host that was not skipped runs this release. See ${manualFolder()}/guides/deploying.md`,
  examples: [
    'muster deploy',
    'muster deploy --hosts root@203.0.113.10 --domain shop.example.org',
    'muster deploy --file staging.yaml --dry-run',
  ],
  connection: 'none',
  async run(options: Parameters<typeof deploy>[0] & FirstFileOptions) {
    let isFirst = false
    if (
      !options.remove &&
      (await succeeds(['git', 'ls-files', '--error-unmatch', `:(icase)${VARIABLES_FILE}`]))
    )
      throw new UsageError(
        shell`${VARIABLES_FILE} is in git, so each reader of this repository knows its secrets. Nothing was changed.\nRun: git rm --cached ${VARIABLES_FILE}\nThen add it to .gitignore, and choose new values. If it is not your file, delete it`,
      )
    if (!existsSync(APPLICATION_FILE) && !options.remove) {
      const { writeFirstFile } = await import('../client/first-file.ts')
      const written = await writeFirstFile(options)
      if (written === undefined) return
      isFirst = written.isFirst
    } else if (options.hosts?.length || (options.domain ?? options.from) !== undefined)
      throw new UsageError(
        `--hosts, --domain and --from are only for the first ${APPLICATION_FILE}. Change that file, and run: muster deploy`,
      )
    if (!options.remove) refuseOpenPoints()
    await deploy({ ...options, isFirst })
  },
}

function refuseOpenPoints(): void {
  const points = openPointsIn(readFileSync(APPLICATION_FILE, 'utf8'))
  if (points.length > 0)
    throw new UsageError(
      `nothing was deployed, because ${APPLICATION_FILE} has open points:\n- ${points.join('\n- ')}\nCorrect the file if needed, delete its lines with OPEN, and run: muster deploy\nTo be asked instead, delete the file, and run that in a terminal`,
    )
}
