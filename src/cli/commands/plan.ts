import { apiRequest } from '../../cluster/api/index.ts'
import { type ApiOptions, resolveSocketPath } from '../options/api-options.ts'
import { EXIT } from '../output/exit.ts'
import { resolveOutputFormat, printJson } from '../output/output.ts'
import { type PlanTextOptions, printPlan } from '../output/plan-text.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [
    option('--diff', "also show the changes to HAProxy's configuration file, like diff -u"),
    option('--detailed-exitcode', 'exit with status 6 if anything would change'),
  ],
  notes:
    'Exit status 0: the plan can be applied, or nothing would change. 2: the configuration is invalid. ' +
    '6: something would change (only with --detailed-exitcode).',
  examples: ['muster plan --diff'],
  connection: 'api',
  run: runPlan,
}

interface PlanOptions extends ApiOptions, PlanTextOptions {
  readonly detailedExitcode?: boolean
}

async function runPlan(options: PlanOptions): Promise<void> {
  const plan = await apiRequest(resolveSocketPath(options), 'GET /v1/plan')
  if (resolveOutputFormat(options) === 'json') printJson(plan)
  else await printPlan(plan, options)
  const hasChanges = plan.method !== 'nothing' || plan.services.length + plan.settings.length > 0
  if (plan.refusal !== undefined) process.exitCode = EXIT.usage
  else if (options.detailedExitcode === true && hasChanges) process.exitCode = EXIT.changes
}
