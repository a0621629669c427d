import { UsageError } from '../../base/tools/index.ts'
import { manualFolder } from '../../deploy/index.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'
import { DEPLOY_OPTIONS, deploy, IGNORE_ERRORS } from '../client/deploy.ts'

export const command: CommandSpec = {
  options: [
    ...DEPLOY_OPTIONS,
    IGNORE_ERRORS,
    option('--force', 'also if that removes basic_auth or ip_allow_list'),
  ],
  notes: `RELEASE is the beginning of a release's id, or of its commit. Default: the release before the active one; the next rollback goes further back.
The code, the settings and the secrets go back together. It builds nothing, runs no pre_deploy, and leaves volumes and databases as they are.

Exit status 0: each host that was not skipped runs that release. See ${manualFolder()}/guides/deploying.md#go-back`,
  examples: ['muster rollback', 'muster rollback 4f2a9c1 --dry-run'],
  connection: 'none',
  async run(options, [release]) {
    if (release === '') throw new UsageError('the name of the release is empty')
    await deploy({ ...options, rollbackTo: release ?? true })
  },
}
