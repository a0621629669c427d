import { UsageError } from '../../base/tools/index.ts'
import { manualDirectory } from '../../deploy/index.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'
import { DEPLOY_OPTIONS, deploy, IGNORE_ERRORS } from '../client/deploy.ts'

export const command: CommandSpec = {
  options: [
    ...DEPLOY_OPTIONS,
    IGNORE_ERRORS,
    option('--force', 'roll back even if that removes basic_auth or ip_allow_list'),
  ],
  notes: `RELEASE is a prefix of a release ID or commit hash. The default is the release before the active one, so each further rollback goes back one more release.
Code and settings are rolled back together, but secrets keep their current values. A rollback doesn't build anything or run pre_deploy, and it leaves volumes and databases as they are.

The exit status is 0 if every host that you didn't skip is running that release. See ${manualDirectory()}/guides/rollback.md`,
  examples: ['muster rollback', 'muster rollback 4f2a9c1 --dry-run'],
  connection: 'none',
  async run(options, [release]) {
    if (release === '') throw new UsageError('the release name is empty')
    await deploy({ ...options, rollbackTo: release ?? true })
  },
}
