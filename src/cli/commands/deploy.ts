import { APPLICATION_FILE, listOpenQuestions, VARIABLES_FILE } from '../../application/index.ts'
import { shell, commandSucceeds, UsageError } from '../../base/tools/index.ts'
import { manualDirectory } from '../../deploy/index.ts'
import { findBaseFile, readAndParse } from '../options/application-files.ts'
import { enterProjectDirectory, findLocalFile } from '../options/project-file.ts'
import { type CommandSpec, listOption, option } from '../options/command-spec.ts'
import { DEPLOY_OPTIONS, deploy, IGNORE_ERRORS } from '../client/deploy.ts'
import type { InitialConfigOptions } from '../client/initial-config.ts'

export const command: CommandSpec = {
  options: [
    ...DEPLOY_OPTIONS,
    IGNORE_ERRORS,
    option('--remove', 'stop the application and delete its secrets, but keep its data'),
    option('--dirty', 'include uncommitted changes'),
    option('--force', 'deploy even if the code or secrets are older than those on the hosts'),
    option(
      '--clean',
      'after a break-in: rebuild from scratch, and stop all processes before starting the release (causes downtime)',
    ),
    listOption(
      '--hosts <HOST>',
      'when generating muster.yaml: a host to deploy to, as you would pass it to ssh',
    ),
    option('--domain <NAME>', 'when generating muster.yaml: your domain name, or "none"'),
    option(
      '--from <KIND>',
      'when generating muster.yaml: what to base it on ("compose", "dockerfile" or "code")',
    ),
  ],
  notes: `Muster deploys the application that ./muster.yaml describes. If that file doesn't exist, Muster offers to generate it from your repository, and asks for anything it can't detect.
You need ssh and git on your machine, and root or sudo on the hosts.
The agents on the hosts switch to the new release, so the switch continues if you lose your connection. Press Ctrl-C to roll back.

The exit status is 0 if every host that you didn't skip is running this release. See ${manualDirectory()}/guides/deploying.md`,
  examples: [
    'muster deploy',
    'muster deploy --hosts root@203.0.113.10 --domain shop.example.org',
    'muster deploy --file staging.yaml --dry-run',
  ],
  connection: 'none',
  async run(options: Parameters<typeof deploy>[0] & InitialConfigOptions) {
    let isFirst = false
    // These options ask for a new application, even below the directory of another one.
    const wantsNewFile =
      Boolean(options.hosts?.length) || (options.domain ?? options.from) !== undefined
    if (!wantsNewFile) enterProjectDirectory()
    if (
      !options.remove &&
      (await commandSucceeds(['git', 'ls-files', '--error-unmatch', `:(icase)${VARIABLES_FILE}`]))
    )
      throw new UsageError(
        shell`${VARIABLES_FILE} is tracked by git, so anyone who can read this repository can read its secrets. Nothing was changed.\nRun: git rm --cached ${VARIABLES_FILE}\nThen add it to .gitignore, and replace the secrets with new values. If you didn't create this file, delete it`,
      )
    if (findLocalFile() === undefined && !options.remove) {
      const { generateInitialConfig: writeFirstFile } = await import('../client/initial-config.ts')
      const written = await writeFirstFile(options)
      if (written === undefined) return
      isFirst = written.isFirst
    } else if (wantsNewFile)
      throw new UsageError(
        `--hosts, --domain and --from are only used to generate ${APPLICATION_FILE}, which already exists. Edit that file instead, and run: muster deploy`,
      )
    if (!options.remove) assertNoOpenQuestions()
    await deploy({ ...options, isFirst })
  },
}

function assertNoOpenQuestions(): void {
  const points = readAndParse(findBaseFile(), listOpenQuestions)
  if (points.length > 0)
    throw new UsageError(
      `nothing was deployed, because ${APPLICATION_FILE} has unresolved items:\n- ${points.join('\n- ')}\nCorrect the file if needed, delete the lines marked OPEN, and run: muster deploy\nTo answer these questions interactively instead, delete the file and run the same command in a terminal`,
    )
}
