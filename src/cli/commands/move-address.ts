import {
  type AddressMoved,
  type AddressReport,
  apiRequest,
  NotFoundError,
  RefusedError,
} from '../../cluster/api/index.ts'
import {
  ifKnown,
  ipFromBytes,
  ipToBytes,
  joinNames,
  parseDuration,
  printable,
  shell,
  UsageError,
} from '../../base/tools/index.ts'
import { addressSentence } from '../../balancer/vip/sentences.ts'
import { type MoveProgress, waitForMoves } from '../client/move-wait.ts'
import { resolveHostName } from '../client/member-name.ts'
import { type ApiOptions, toReasonParams, resolveSocketPath } from '../options/api-options.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'
import { getInvokingUserName } from '../options/user-name.ts'
import { EXIT } from '../output/exit.ts'
import {
  resolveOutputFormat,
  createInterruptSignal,
  printJson,
  printMessage,
} from '../output/output.ts'

export const command: CommandSpec = {
  options: [
    option('--address <IP>', 'move only this virtual IP'),
    option(
      '--yes',
      'move even if connections would break, or the target load balancer is less healthy',
    ),
    option(
      '--timeout <DURATION>',
      'how long to wait for connections to the previous load balancer to close (default: 60s)',
    ),
    option('--no-wait', 'do not wait for connections to close'),
    option('--reason <TEXT>', 'a reason to record in the event log'),
  ],
  notes:
    'With TO, all virtual IPs move to that load balancer. ' +
    'Without TO, the virtual IP moves to the healthiest of the other load balancers; if there are several virtual IPs, only those on this load balancer move. ' +
    'With failover.hook, the hook runs even if TO is already active. ' +
    'If connections from the previous move are still open, a move to a third load balancer waits for them to close.\n\n' +
    'Exit status 0: the previous load balancer has no connections left. 4: refused. 5: timed out; the connections stay open.',
  examples: ['muster move-address', 'muster move-address lb-2 --address 10.0.0.50 --timeout 10m'],
  connection: 'api',
  remote: { changes: () => 'cluster' },
  run: async (options, [to]) => runMove(options as MoveOptions, await resolveHostName(options, to)),
}

interface MoveOptions extends ApiOptions {
  readonly address?: string
  readonly yes?: boolean
  readonly timeout?: string
  readonly wait: boolean
  readonly reason?: string
}

/** The default for `--timeout`, which matches the default for `balancer.failover.drain`. */
const TIMEOUT_DEFAULT = '60s'

/**
 * Moves the virtual IPs, and waits for the connections to the previously active load balancers to
 * close.
 */
export async function runMove(options: MoveOptions, to: string | undefined): Promise<void> {
  const socket = resolveSocketPath(options)
  const { reason } = toReasonParams(options)
  const waitMs = parseDuration(options.timeout ?? TIMEOUT_DEFAULT)
  if (waitMs === undefined)
    throw new UsageError(
      `--timeout: "${options.timeout}" is not a duration; use a value such as 30s or 5m`,
    )
  if (to === '')
    throw new UsageError('the load balancer name is empty; muster status lists the load balancers')
  const { addresses } = await apiRequest(socket, 'GET /v1/addresses')
  const chosen = await chooseAddresses(addresses, options, to)
  const requests = chosen.map(address => {
    const target = to ?? findSoleResponsiveBalancer(address)
    return {
      node: chooseBalancerToPerformMove(address, target),
      address: address.ip,
      to: target,
      yes: options.yes,
      reason,
      user: getInvokingUserName(),
    }
  })
  const say = (text: string) => resolveOutputFormat(options) === 'text' && printMessage(printable(text))
  const signal = createInterruptSignal()
  // Do a dry run of every move first, so that no move begins if any of them would be refused.
  const runningMoves: AddressMoved[] = []
  for (const request of requests) {
    const planned = await apiRequest(socket, 'POST /v1/move-address', { ...request, 'dry-run': true })
    const { ip, from, waitsFor } = planned
    if (waitsFor !== undefined) runningMoves.push({ ip, from: waitsFor, to: from })
  }
  for (const { ip, from } of options.wait ? runningMoves : [])
    say(`the previous move of ${ip} has not finished; waiting for the connections to ${from} to close`)
  if (options.wait) await waitForMoves(socket, runningMoves, waitMs, signal, 'to')
  const moves: AddressMoved[] = []
  for (const request of requests) {
    if (signal.aborted) break
    const move = await apiRequest(socket, 'POST /v1/move-address', request)
    moves.push(move)
    say(describeMove(move, addresses.length > 1))
  }
  const changed = moves.filter(move => move.from !== move.to)
  const results = options.wait ? await waitForMoves(socket, changed, waitMs, signal) : []
  for (const { state, text, connections } of results)
    say(
      state === 'waiting' && connections !== undefined
        ? `${text}. The remaining connections stay open, and "muster status" shows how many are left`
        : text,
    )
  if (resolveOutputFormat(options) === 'json')
    printJson({ moves: moves.map(move => results.find(({ ip }) => ip === move.ip) ?? move) })
  process.exitCode = moves.length < requests.length ? EXIT.failed : computeExitStatus(results, signal)
}

/**
 * Returns the virtual IPs to move, according to the first of these rules that applies:
 * - With `--address`, that virtual IP.
 * - If the user named a target load balancer (`to`), or the cluster has only one virtual IP, all of
 *   them.
 * - Otherwise, the virtual IPs that this node holds.
 * @throws UsageError if no virtual IP matches, or NotFoundError if the cluster has no virtual IP
 */
async function chooseAddresses(
  all: readonly AddressReport[],
  options: MoveOptions,
  to: string | undefined,
): Promise<readonly AddressReport[]> {
  if (all.length === 0)
    throw new NotFoundError(
      'this agent found no virtual IP in the cluster. To add one, set balancer.address in /etc/muster/muster.yaml on the load balancers (see docs/guides/high-availability.md)',
    )
  const known = joinNames(all.map(({ ip }) => ip))
  if (options.address !== undefined) {
    const bytes = ipToBytes(options.address)
    const named = all.filter(({ ip }) => bytes !== undefined && ip === ipFromBytes(bytes))
    if (named.length > 0) return named
    throw new UsageError(
      `--address: "${options.address}" is not a virtual IP; the load balancers share ${known}`,
    )
  }
  if (to !== undefined || all.length === 1) return all
  const { node } = await apiRequest(resolveSocketPath(options), 'GET /v1/status')
  const held = all.filter(({ active }) => active.includes(node))
  if (held.length > 0) return held
  throw new UsageError(
    `${node} holds none of ${known}; choose a virtual IP with --address, or name the load balancer to move to`,
  )
}

/**
 * Returns the only load balancer that still responds, if the virtual IP is moved by a failover hook and
 * all the others are unresponsive. Otherwise, returns undefined.
 */
function findSoleResponsiveBalancer({ ip, balancers }: AddressReport): string | undefined {
  const [only, ...more] = balancers.filter(({ isSilent }) => !isSilent)
  const hasHook = ip === 'DNS' || only?.obstacle === 'hook'
  return hasHook && more.length === 0 && balancers.length > 1 ? only?.name : undefined
}

/**
 * Returns the load balancer that must carry out the move, which is normally the one that holds the
 * virtual IP now.
 * @throws RefusedError if no load balancer holds the virtual IP, or several do. NotFoundError if `to`
 *   isn't one of the load balancers that share it
 */
function chooseBalancerToPerformMove(
  { ip, active, balancers }: AddressReport,
  to: string | undefined,
): string {
  const names = balancers.map(({ name }) => name)
  if (to !== undefined && !names.includes(to))
    throw new NotFoundError(
      `nothing was moved: ${to} is not one of the load balancers that share ${ip} (${names.join(', ')})`,
    )
  const [first] = active
  // If the active load balancer is unresponsive, it can't hand over the virtual IP, so ask the target
  // load balancer instead. With a failover hook, the target can take over the traffic by itself.
  const isSilent = balancers.every(({ name, isSilent }) => isSilent || !active.includes(name))
  if (to !== undefined && isSilent) return to
  if (first !== undefined && active.length === 1) return first
  const problem = addressSentence(
    first === undefined
      ? { code: 'vip-none-active', ip }
      : { code: 'vip-two-active', ip, active, agoMs: 0 },
  )
  throw new RefusedError(`nothing was moved: ${problem}`)
}

function describeMove({ ip, from, to, left }: AddressMoved, isOneOfSeveral: boolean): string {
  if (left !== undefined)
    return `the hook sent the clients to ${to}${ifKnown`, except the clients of ${left}, which ${to} cannot serve; to send them too, add --yes`}`
  if (from === to) return `${to} already holds ${ip}`
  const back = shell`muster move-address ${from}` + (isOneOfSeveral ? shell` --address ${ip}` : '')
  return `${ip} moved from ${from} to ${to}; to move it back: ${back}`
}

function computeExitStatus(outcomes: readonly MoveProgress[], signal: AbortSignal): number {
  if (outcomes.every(({ state }) => state === 'done')) return EXIT.ok
  return signal.aborted || outcomes.some(({ state }) => state === 'returned')
    ? EXIT.failed
    : EXIT.timedOut
}
