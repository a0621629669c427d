import { apiRequest, findReasonProblem } from '../../cluster/api/index.ts'
import { parseDuration, printable, shell, UsageError } from '../../base/tools/index.ts'
import { type ScaleWaitOutcome, waitForReplicaCount } from '../client/scale-wait.ts'
import { type ApiOptions, resolveSocketPath } from '../options/api-options.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'
import { getInvokingUserName } from '../options/user-name.ts'
import { EXIT } from '../output/exit.ts'
import {
  resolveOutputFormat,
  createInterruptSignal,
  print,
  printJson,
  printMessage,
} from '../output/output.ts'
import { scaleTextWithAlerts } from '../output/scale-text.ts'

export const command: CommandSpec = {
  options: [
    option(
      '--auto',
      'remove the manual override, so that the settings and the traffic determine the number of replicas again',
    ),
    option('--timeout <DURATION>', 'how long to wait (default: 2m); scaling continues after a timeout'),
    option('--no-wait', 'do not wait for the replicas to start or stop'),
    option('--reason <TEXT>', 'a reason to record in the event log'),
    option('--force', 'allow 0 replicas for a service that receives requests'),
  ],
  notes:
    'The number applies to the whole cluster until you use --auto, even across reboots. It may be outside the range set by min and max.\n\n' +
    'Exit status 0: that many replicas are serving. 1: the hosts cannot start that many, or someone set a different number. ' +
    '4: refused. 5: timed out.',
  examples: [
    'muster scale web',
    'muster scale web 8 --reason "sale at noon"',
    'muster scale web --auto',
  ],
  connection: 'api',
  remote: {
    takesService: true,
    changes: ({ auto }, [, number]) => (auto || number !== undefined ? 'service' : undefined),
  },
  run: (options, [name, number]) => runScale(options as ScaleOptions, name, number),
}

interface ScaleOptions extends ApiOptions {
  readonly auto?: boolean
  readonly force?: boolean
  readonly reason?: string
  readonly timeout?: string
  readonly wait: boolean
}

/**
 * The default for `--timeout`. A replica may take 60 s to start, and a pool's `scale.command` may take
 * longer.
 */
const TIMEOUT_DEFAULT = '2m'

const EXIT_CODES: Readonly<Record<ScaleWaitOutcome, number>> = {
  done: EXIT.ok,
  blocked: EXIT.failed,
  overruled: EXIT.failed,
  interrupted: EXIT.failed,
  'timed-out': EXIT.timedOut,
}

async function runScale(
  options: ScaleOptions,
  name: string | undefined,
  typedCount: string | undefined,
): Promise<void> {
  if (name === '') throw new UsageError('the service name is empty; muster scale lists the names')
  if (typedCount !== undefined && !/^\d{1,9}$/.test(typedCount))
    throw new UsageError(
      `"${printable(typedCount)}" is not a number of replicas; use a whole number, as in: muster scale web 8`,
    )
  if (typedCount !== undefined && options.auto === true)
    throw new UsageError('give a number or --auto, not both')
  if (typedCount === undefined && options.auto !== true) return await showScale(options, name)
  if (name === undefined)
    throw new UsageError('--auto needs a service name; muster scale lists the services')
  await changeScale(options, name, typedCount === undefined ? undefined : Number(typedCount))
}

async function showScale(options: ScaleOptions, service: string | undefined): Promise<void> {
  const list = await apiRequest(resolveSocketPath(options), 'GET /v1/scale', { service })
  if (resolveOutputFormat(options) === 'json') return printJson(list)
  if (list.scale.length === 0)
    return printMessage('no service or pool in the cluster has a `scale` setting')
  print(list.scale.map(scaleTextWithAlerts).join('\n\n'))
}

async function changeScale(
  options: ScaleOptions,
  service: string,
  number: number | undefined,
): Promise<void> {
  const { force, reason, timeout = TIMEOUT_DEFAULT } = options
  const waitMs = parseDuration(timeout)
  if (waitMs === undefined)
    throw new UsageError(`--timeout: "${timeout}" is not a duration; use a value such as 30s or 5m`)
  const problem = findReasonProblem(reason)
  if (problem !== undefined) throw new UsageError(`--reason: ${problem}`)
  const socket = resolveSocketPath(options)
  const request = { service, reason, user: getInvokingUserName() }
  const goal = await (number === undefined
    ? apiRequest(socket, 'DELETE /v1/scale', request)
    : apiRequest(socket, 'POST /v1/scale', { ...request, number, force }))
  const { end, state } = await waitForReplicaCount(
    socket,
    goal,
    options.wait ? waitMs : 0,
    createInterruptSignal(),
  )
  if (resolveOutputFormat(options) === 'json') printJson({ scale: state === undefined ? [] : [state] })
  else if (state !== undefined) print(scaleTextWithAlerts(state))
  if (!options.wait || end === 'done') return
  printMessage(describeWaitOutcome(end, printable(goal.name)))
  process.exitCode = EXIT_CODES[end]
}

function describeWaitOutcome(end: Exclude<ScaleWaitOutcome, 'done'>, name: string): string {
  if (end === 'overruled') return `someone set a different number of replicas for ${name}`
  if (end === 'blocked')
    return 'the requested number stays in effect, and the missing replicas will start when a host has capacity for them'
  return `${end === 'interrupted' ? 'interrupted' : 'timed out'}, but scaling continues. To check its progress: ${shell`muster scale ${name}`}`
}
