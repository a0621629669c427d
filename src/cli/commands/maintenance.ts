import { apiRequest, reasonProblem } from '../../cluster/api/index.ts'
import { joinNames, printable, UsageError } from '../../base/tools/index.ts'
import { type ApiOptions, socketOf } from '../options/api-options.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'
import { userName } from '../options/user-name.ts'
import { EXIT } from '../output/exit.ts'
import { formatOf, print, printJson, printMessage } from '../output/output.ts'

export const command: CommandSpec = {
  options: [option('--message <TEXT>', "one line for the visitors (default: the pool's error_page)")],
  choices: ['on', 'off'],
  notes:
    "Without a service, it means all services of the folder's application. On a host, name a pool or an application.\n" +
    'The services keep running. Maintenance lasts until off, also through deploys and reboots.\n\n' +
    'Exit status 0: all balancers have the change. 1: the named ones do not have it yet.',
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
    throw new UsageError('write muster maintenance on, or muster maintenance off')
  if (name === '') throw new UsageError('the name of the service is empty')
  const problem = state === 'off' && message ? 'is only for "on"' : reasonProblem(message)
  if (problem !== undefined) throw new UsageError(`--message: ${problem}`)
  const request = { isOn: state === 'on', name, message, user: userName() }
  const result = await apiRequest(socketOf(options), 'POST /internal/maintenance', request)
  if (formatOf(options) === 'json') printJson(result)
  else print(printable(`maintenance is ${state} for ${joinNames(result.pools)}`))
  for (const { balancer, reason } of result.missing)
    printMessage(printable(`but not yet on ${balancer}: ${reason}`))
  if (result.missing.length > 0) process.exitCode = EXIT.failed
}
