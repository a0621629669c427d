import {
  alertText,
  isFault,
  parseDuration,
  poll,
  printable,
  shell,
  systemClock,
  UsageError,
} from '../../base/tools/index.ts'
import { apiRequest, type DrainReport, NotFoundError } from '../../cluster/api/index.ts'
import { resolveHostName } from '../client/member-name.ts'
import {
  type ApiOptions,
  type ReasonOptions,
  toReasonParams,
  resolveSocketPath,
} from '../options/api-options.ts'
import { drainsText, joinNames, describeDrainProgress } from '../output/drain-text.ts'
import {
  type DrainOutcome,
  drainExitCode,
  drainStaysActiveText,
  waitForDrain,
} from '../client/drain-wait.ts'
import { EXIT } from '../output/exit.ts'
import {
  resolveOutputFormat,
  createInterruptSignal,
  print,
  printJson,
  printMessageOrJson,
  printMessage,
} from '../output/output.ts'
import { getInvokingUserName } from '../options/user-name.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [
    option('--pool <NAME>', 'drain the server only in this pool'),
    option('--list', 'list the drained servers (the default if you name no server)'),
    option('--undo', 'put the server back in rotation on every load balancer'),
    option(
      '--timeout <DURATION>',
      'how long to wait for open requests (default: 30s); the server stays drained after a timeout',
    ),
    option('--no-wait', 'do not wait for open requests to finish'),
    option('--reason <TEXT>', 'a reason to show in the event log and in --list'),
    option('--force', 'drain immediately, even if too few servers would remain; needs --reason'),
    option('--yes', 'drain a load balancer even if moving its virtual IP breaks connections'),
  ],
  notes:
    'Replicas of a service with `scale` keep serving until other hosts have replaced them. Draining a load balancer moves its virtual IPs to another load balancer.\n\n' +
    'Exit status 0: all open requests finished. 1: someone undid the drain. ' +
    '4: refused, because too few servers would remain, or a virtual IP cannot be moved. 5: timed out.',
  examples: ['muster drain web-2 --reason "new disk" && ssh web-2 reboot', 'muster drain --undo web-2'],
  connection: 'api',
  remote: { changes: ({ list }, [server]) => (list || server === undefined ? undefined : 'cluster') },
  run: async (options, [server]) =>
    runDrain(options as DrainOptions, await resolveHostName(options, server)),
}

export interface DrainOptions extends ApiOptions {
  readonly pool?: string
  readonly list?: boolean
  readonly undo?: boolean
  readonly force?: boolean
  readonly yes?: boolean
  readonly reason?: string
  readonly timeout?: string
  readonly wait: boolean
}

/** The default for `--timeout`, which matches the default for a service's `stop.drain`. */
const TIMEOUT_DEFAULT = '30s'
/**
 * How long to wait for a server to return to rotation after `--undo`. A load balancer may probe the
 * server first, which takes up to a second.
 */
const RETURN_WAIT = { pauseMs: 250, timeoutMs: 3_000 }

/** Drains a server, undoes its drain, or lists the drains. */
export async function runDrain(options: DrainOptions, server: string | undefined): Promise<void> {
  assertValidOptions(options, server)
  const params = toReasonParams(options)
  if (options.undo === true) return await undoDrain(options, server)
  if (server === undefined || options.list === true) return await listDrains(options, server)
  return await drainServer(options, server, params)
}

/** Throws a UsageError if two options contradict each other, or if a name is empty. */
function assertValidOptions({ list, undo, pool }: DrainOptions, server: string | undefined): void {
  if (server === '') throw new UsageError('the server name is empty; muster status lists the servers')
  if (pool === '')
    throw new UsageError('--pool is empty; leave it out to drain the server in all its pools')
  if (list === true && undo === true) throw new UsageError('--list and --undo cannot be used together')
}

async function listDrains(options: DrainOptions, server: string | undefined): Promise<void> {
  const target = server === undefined ? {} : toDrainTarget(options, server)
  const list = await apiRequest(resolveSocketPath(options), 'GET /v1/drains', target)
  if (resolveOutputFormat(options) === 'json') return printJson(list)
  print(drainsText(list))
  if (list.more === true)
    printMessage(
      `only ${list.drains.length} drains are shown; to check a specific server: muster drain --list SERVER`,
    )
}

async function undoDrain(options: DrainOptions, server: string | undefined): Promise<void> {
  if (server === undefined)
    throw new UsageError('--undo needs a server; muster drain --list shows the drained ones')
  const query = { ...toDrainTarget(options, server), user: getInvokingUserName() }
  const result = await apiRequest(resolveSocketPath(options), 'DELETE /v1/drain', query)
  const notYet =
    result.silent.length === 0 ? '' : `, but not yet on ${joinNames(result.silent)} (no response)`
  const name = printable(server)
  const hint = result.drains.some(({ addresses }) => addresses !== undefined)
    ? `; to move the virtual IP back to this load balancer: ${shell`muster move-address ${name}`}`
    : ''
  printMessageOrJson(options, `${name} is no longer drained${notYet}${hint}`, result)
  await warnIfServerIsUnhealthy(options, server)
}

/**
 * Prints a warning if the server still has a fault, because undoing a drain doesn't bring a dead host
 * back into rotation.
 */
async function warnIfServerIsUnhealthy(options: DrainOptions, server: string): Promise<void> {
  let fault: string | undefined
  await poll(async () => {
    const why = await apiRequest(resolveSocketPath(options), 'GET /v1/why', { what: server }).catch(
      () => undefined,
    )
    fault = why?.alerts.filter(isFault).map(alertText)[0]
    // Until the load balancer has applied the undo, it reports no faults for the server.
    const isStillDrained = why?.evidence.some(
      ({ from, facts }) => from === 'haproxy' && facts.state === 'drain',
    )
    return fault === undefined && !isStillDrained
  }, RETURN_WAIT)
  if (fault !== undefined) printMessage(`but ${printable(fault)}`)
}

async function drainServer(options: DrainOptions, server: string, params: ReasonOptions) {
  const format = resolveOutputFormat(options)
  const waitMs = parseDuration(options.timeout ?? TIMEOUT_DEFAULT)
  if (waitMs === undefined)
    throw new UsageError(
      `--timeout: "${options.timeout}" is not a duration; use a value such as 30s or 5m`,
    )
  const query = {
    ...toDrainTarget(options, server),
    ...params,
    yes: options.yes,
    user: getInvokingUserName(),
    ...(options.wait && { wait: Math.floor(waitMs) }),
  }
  const firstReport = await apiRequest(resolveSocketPath(options), 'POST /v1/drain', query).catch(
    async (failure: unknown) => {
      if (failure instanceof NotFoundError) await assertNotStaticServer(options, server)
      throw failure
    },
  )
  const outcome: DrainOutcome = options.wait
    ? await waitForDrainOrInterrupt(options, firstReport, waitMs)
    : { drain: firstReport }
  if (format === 'json') printJson(outcome.drain)
  if (format === 'text' || outcome.problem !== undefined)
    printMessage(describeDrainOutcome(outcome, options.wait))
  // Don't overwrite the exit status if Ctrl-C has already set one.
  if (options.wait) process.exitCode ??= drainExitCode(outcome.drain)
}

/**
 * Throws a NotFoundError if the server is hard-coded in the HAProxy template, because Muster can't
 * drain such a server.
 */
async function assertNotStaticServer(options: DrainOptions, server: string): Promise<void> {
  const { balancer } = await apiRequest(resolveSocketPath(options), 'GET /v1/status')
  const names = balancer?.pools.flatMap(({ name: pool, staticServers = [] }) =>
    staticServers.flatMap(({ name, address }) => [name, `${pool}/${name}`, address]),
  )
  if (names?.includes(server))
    throw new NotFoundError(
      `${server} is hard-coded in the HAProxy template, so Muster cannot drain it; nothing was changed. To take it out of rotation, remove its line from the template, then run muster apply`,
    )
}

async function waitForDrainOrInterrupt(
  options: DrainOptions,
  firstReport: DrainReport,
  waitMs: number,
) {
  const signal = createInterruptSignal()
  const outcome = await waitForDrain(firstReport, {
    waitMs,
    signal,
    printMessage,
    clock: systemClock,
    requestDrains: ({ server, pool }) =>
      apiRequest(resolveSocketPath(options), 'GET /v1/drains', toDrainTarget({ pool }, server), signal),
  })
  if (signal.aborted && !outcome.drain.done) process.exitCode = EXIT.failed
  return outcome
}

function describeDrainOutcome({ drain, problem }: DrainOutcome, hasWaited: boolean): string {
  const server = printable(drain.server)
  const hint = `to undo: ${shell`muster drain --undo ${drain.server}`}`
  if (drain.takenBack) return `someone undid the drain of ${server}`
  const handsOver = (drain.replicas !== undefined && !drain.forced) || drain.addresses !== undefined
  if (!hasWaited && handsOver)
    return `${server} is being drained (${describeDrainProgress(drain)}); ${hint}`
  if (!hasWaited)
    return `${server} no longer receives new clients (${describeDrainProgress(drain)}); ${hint}`
  if (problem !== undefined)
    return `${problem}; ${drainStaysActiveText(drain)}; the number of open requests is not known; ${hint}`
  const balancers = joinNames(drain.balancers.map(({ name }) => name))
  if (drain.done && drain.addresses !== undefined)
    return `${server} is drained: it holds no virtual IP and has no connections left; ${hint}`
  if (drain.done) return `${server} is drained: it has no open requests on ${balancers}; ${hint}`
  return `${server} stays drained, but is not idle yet: ${describeDrainProgress(drain)}; ${hint}`
}

function toDrainTarget({ pool }: Pick<DrainReport, 'pool'>, server: string) {
  return { server, ...(pool === undefined ? {} : { pool }) }
}
