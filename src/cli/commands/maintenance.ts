import { apiRequest, findReasonProblem } from '../../cluster/api/index.ts'
import { joinNames, printable, UsageError } from '../../base/tools/index.ts'
import { type ApiOptions, resolveSocketPath } from '../options/api-options.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'
import { getInvokingUserName } from '../options/user-name.ts'
import { EXIT } from '../output/exit.ts'
import { resolveOutputFormat, print, printJson, printMessage } from '../output/output.ts'

export const command: CommandSpec = {
  options: [
    option('--message <TEXT>', "a one-line message to show to users (default: the pool's error_page)"),
  ],
  choices: ['on', 'off'],
  notes:
    'Without a service, the command applies to all services of the application in the current directory. On a host, name a pool or an application.\n' +
    'The services keep running. Maintenance mode stays on until you turn it off, even across deploys and reboots.\n\n' +
    'Exit status 0: all load balancers applied the change. 1: some have not applied it yet, and the output names them.',
  examples: ['muster maintenance on --message "Back at 14:00"', 'muster maintenance off'],
  connection: 'api',
  remote: { takesPoolSecond: true },
  run: (options, [state, name]) => runMaintenance(options as MaintenanceOptions, state, name),
}

interface MaintenanceOptions extends ApiOptions {
  readonly message?: string
}

async function runMaintenance(
  options: MaintenanceOptions,
  state: string | undefined,
  name: string | undefined,
): Promise<void> {
  const { message } = options
  if (state !== 'on' && state !== 'off')
    throw new UsageError('use either muster maintenance on or muster maintenance off')
  if (name === '') throw new UsageError('the service name is empty')
  const problem = state === 'off' && message ? 'can only be used with "on"' : findReasonProblem(message)
  if (problem !== undefined) throw new UsageError(`--message: ${problem}`)
  const request = { isOn: state === 'on', name, message, user: getInvokingUserName() }
  const result = await apiRequest(resolveSocketPath(options), 'POST /internal/maintenance', request)
  if (resolveOutputFormat(options) === 'json') printJson(result)
  else print(printable(`maintenance is ${state} for ${joinNames(result.pools)}`))
  for (const { balancer, reason } of result.missing)
    printMessage(printable(`but not yet on ${balancer}: ${reason}`))
  if (result.missing.length > 0) process.exitCode = EXIT.failed
}
