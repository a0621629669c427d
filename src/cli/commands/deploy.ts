import { existsSync } from 'node:fs'
import { APPLICATION_FILE } from '../../application/index.ts'
import { UsageError } from '../../base/tools/index.ts'
import { manualFolder } from '../../deploy/index.ts'
import { type CommandSpec, listOption, option } from '../options/command-spec.ts'
import { DEPLOY_OPTIONS, deploy } from '../client/deploy.ts'
import type { FirstFileOptions } from '../client/first-file.ts'

export const command: CommandSpec = {
  options: [
    ...DEPLOY_OPTIONS,
    option('--remove', 'stop the application on all hosts; its data stays'),
    option('--dirty', 'also send changes that are not committed'),
    option('--force', 'also deploy older code or secrets'),
    option(
      '--clean',
      'after a break-in: build anew, stop all processes, then start. The application is down meanwhile',
    ),
    listOption('--restart <SERVICE>', 'allow this deploy to restart or stop a database'),
    listOption('--hosts <HOST>', 'for the first muster.yaml: a host, as ssh takes it'),
    option('--domain <NAME>', 'for the first muster.yaml: the domain, or none'),
    option('--from <KIND>', 'for the first muster.yaml: compose, dockerfile or code'),
  ],
  notes: `It reads ./muster.yaml, and writes one if there is none, after it has asked for the hosts and the domain. It needs ssh and git here, and on the hosts root or sudo.
The agents do the switch, so a lost connection stops nothing. Ctrl-C goes back.

Exit status 0: each host that was not skipped runs this release. See ${manualFolder()}/guides/deploying.md`,
  examples: [
    'muster deploy',
    'muster deploy --hosts root@203.0.113.10 --domain shop.example.org',
    'muster deploy --file staging.yaml --dry-run',
  ],
  connection: 'none',
  async run(options: Parameters<typeof deploy>[0] & FirstFileOptions) {
    const isFirst = !existsSync(APPLICATION_FILE) && !options.remove
    if (isFirst) {
      const { writeFirstFile } = await import('../client/first-file.ts')
      if (!(await writeFirstFile(options))) return
    } else if (options.hosts?.length || (options.domain ?? options.from) !== undefined)
      throw new UsageError(
        `--hosts, --domain and --from are only for the first ${APPLICATION_FILE}. Change that file, and run: muster deploy`,
      )
    await deploy({ ...options, isFirst })
  },
}
