import { alertText, isFault, printable, UsageError } from '../../base/tools/index.ts'
import { apiRequest, waitForCertificates } from '../../cluster/api/index.ts'
import { type ApiOptions, resolveSocketPath } from '../options/api-options.ts'
import { getInvokingUserName } from '../options/user-name.ts'
import { EXIT } from '../output/exit.ts'
import { printMessage } from '../output/output.ts'
import { isPlanForBalancer, printApplyResult } from '../output/plan-text.ts'
import { waitForServicesAndReport } from './restart.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [
    option('--plan <ID>', 'apply only if the plan still has this ID, as printed by muster plan'),
    option('--reload', 'reload HAProxy even if nothing changed, for example after upgrading HAProxy'),
    option('--no-wait', 'do not wait until changed services are ready'),
  ],
  examples: ['muster plan', 'muster apply --plan 3f9c2a7d01be'],
  connection: 'api',
  run: runApply,
}

/** Matches the paths of the settings that can change where a pool gets its list of servers. */
const SERVER_SOURCE_SETTING = /^balancer(\.pools(\.[^.]+(\.from(\..*)?)?)?)?$|^providers\b/

interface ApplyOptions extends ApiOptions {
  readonly plan?: string
  readonly reload?: boolean
  /** False with `--no-wait`. */
  readonly wait?: boolean
}

/**
 * Applies the changed configuration files, and waits for new instances to become ready and for
 * certificates to be issued.
 */
export async function runApply(options: ApplyOptions): Promise<void> {
  if (options.plan === '')
    throw new UsageError(
      '--plan: the ID is empty. Pass the ID that muster plan printed, or omit --plan to apply the current plan',
    )
  const query = { user: getInvokingUserName(), reload: options.reload, plan: options.plan }
  const result = await apiRequest(resolveSocketPath(options), 'POST /v1/apply', query)
  printApplyResult(result, options)
  const { newInstances = [] } = result.plan
  if (!result.isApplied || options.wait === false) return
  if (newInstances.length > 0)
    await waitForServicesAndReport({ ...options, output: 'text' }, newInstances)
  if (!isPlanForBalancer(result.plan)) return
  if (result.plan.settings.some(({ path }) => SERVER_SOURCE_SETTING.test(path)))
    await reportUnusableServerLists(options)
  const hasCertificates = await waitForCertificates(resolveSocketPath(options), printMessage)
  // A missing certificate only fails the command if this change touched the certificate settings.
  // Otherwise, one failing domain would make every later change fail.
  const changesCertificates = result.plan.settings.some(({ path }) =>
    /^acme\.|\.tls(?:\.hosts|$)/.test(path),
  )
  if (changesCertificates && !hasCertificates) process.exitCode = EXIT.failed
}

/**
 * Prints the alerts about server lists that a provider couldn't read or rejected. An affected pool
 * keeps its previous servers, so the applied change hasn't taken effect yet.
 */
async function reportUnusableServerLists(options: ApplyOptions): Promise<void> {
  const { alerts = [] } = await apiRequest(resolveSocketPath(options), 'GET /v1/status')
  for (const alert of alerts.filter(({ code }) => code === 'server-list').filter(isFault)) {
    printMessage(printable(alertText(alert)))
    if (alert.labels.reason === 'list-unknown') process.exitCode = EXIT.failed
  }
}
