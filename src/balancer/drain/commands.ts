/**
 * Runs the API commands that drain servers, move virtual IPs, and check whether a node may leave.
 * Writes their outcomes to the event log.
 */
import { type Handlers, RefusedError } from '../../cluster/api/index.ts'
import { type Clock, type Log, messageOf, shell } from '../../base/tools/index.ts'
import type { Peers } from '../../cluster/peers/index.ts'
import type { EventLog } from '../../base/event-log/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import type { SharedAddresses } from '../vip/index.ts'
import { askBalancersForVirtualIps, moveAddress } from './address-moves.ts'
import { type AddressesForDrains, findVirtualIpMoveRefusal, moveRefusalText } from './held-addresses.ts'
import type { BalancerForDrains } from './pool-responses.ts'
import type { DrainRequest, OperatorDrains } from './operator-drains.ts'

interface CommandDeps {
  readonly node: string
  readonly clock: Clock
  readonly drains: OperatorDrains
  readonly eventLog: Pick<EventLog, 'append'>
  readonly log: Log
  /** Undefined if this node is not a load balancer. */
  readonly balancer: Pick<BalancerForDrains, 'status'> | undefined
  readonly addresses?: AddressesForDrains | undefined
  /** Returns the value of the `balancer.failover.drain` setting. */
  readonly connectionWaitMs?: () => number | undefined
}

/** Returns the API's handlers for drains. The event log records each command that changes something. */
export function drainCommands(deps: CommandDeps): Partial<Handlers> {
  const { drains, node, balancer, log } = deps
  return {
    'POST /v1/drain': request =>
      runAndRecordCommand(deps, shell`drain ${request.server}`, request, () => drains.drain(request)),
    'DELETE /v1/drain': request =>
      runAndRecordCommand(deps, shell`drain --undo ${request.server}`, request, () =>
        drains.undo(request),
      ),
    'GET /v1/drains': ({ server, pool }) =>
      drains.list(server === undefined ? undefined : { server, pool }),
    'POST /internal/leave-check': request =>
      runAndRecordCommand(deps, `leave of ${node}`, request, async () => {
        if (request.force)
          log.warn(
            {},
            'an operator is forcing this node to leave, even if that leaves pools with too few servers',
          )
        else {
          await drains.assertNodeMayLeave(balancer?.status().pools ?? [])
          assertVirtualIpsCanMove(deps, request.yes)
        }
        const replacing = drains.servicesToReplace()
        return {
          leave: 'this node may leave',
          ...(replacing.length > 0 && { replacing }),
          ...buildVirtualIpMoveFields(deps),
        } as const
      }),
  }
}

interface AddressDeps extends Pick<CommandDeps, 'node' | 'clock' | 'eventLog'> {
  readonly serf: Serf
  readonly peers: Peers
  /** The virtual IPs. Undefined if this node is not a load balancer. */
  readonly addresses: SharedAddresses | undefined
}

/** Returns the API handlers for virtual IPs. */
export function createVirtualIpHandlers(deps: AddressDeps): Partial<Handlers> {
  const { node, serf, peers, addresses } = deps
  return {
    // A request from another agent is never forwarded, so that it can't loop between agents.
    'GET /v1/addresses': (_request, sender) => {
      const own = addresses?.status() ?? []
      return own.length > 0 || sender.ip !== undefined
        ? { addresses: own }
        : askBalancersForVirtualIps(serf, peers)
    },
    'POST /v1/move-address': request => {
      const { address, to, yes, user, reason } = request
      const move = () => moveAddress(node, addresses, request)
      const command = shell`move-address ${to ? [to] : []}`.trim() + shell` --address ${address}`
      return request['dry-run']
        ? move()
        : runAndRecordCommand(deps, command, { user, reason, yes }, move)
    },
  }
}

/**
 * Checks that this load balancer can safely hand over its virtual IPs.
 * @throws RefusedError if it can't.
 */
function assertVirtualIpsCanMove({ node, addresses }: CommandDeps, yes: boolean | undefined): void {
  const refusal = addresses && findVirtualIpMoveRefusal(addresses, node)
  const reason = moveRefusalText(refusal, yes)
  if (reason !== undefined) throw new RefusedError(`${node} cannot leave: ${reason}`, refusal)
}

function buildVirtualIpMoveFields({ node, addresses, connectionWaitMs }: CommandDeps) {
  const shared = addresses?.status() ?? []
  const held = shared.filter(({ active }) => active.includes(node)).map(({ ip }) => ip)
  return shared.length === 0 ? {} : { held, waitMs: connectionWaitMs?.() }
}

/**
 * Runs an operator's command, and writes the command and its outcome to the event log. A command with
 * `force` but no `reason` is refused with a RefusedError.
 */
export async function runAndRecordCommand<T>(
  { eventLog, clock }: Pick<CommandDeps, 'eventLog' | 'clock'>,
  command: string,
  { server, pool, user = 'operator', reason, force = false, yes = false }: Partial<DrainRequest>,
  run: () => Promise<T>,
): Promise<T> {
  const startedMs = clock.nowMs()
  const writeToEventLog = (outcome: string, refusal?: RefusedError['why']) =>
    eventLog.append({
      kind: 'command',
      actor: user,
      command: `${command}${pool === undefined ? '' : shell` --pool ${pool}`}${force ? ' --force' : ''}${yes ? ' --yes' : ''}`,
      outcome,
      reason,
      tookMs: Math.round(clock.nowMs() - startedMs),
      server,
      why: refusal,
    })
  try {
    if (force && reason === undefined)
      throw new RefusedError('--force requires a reason, so add --reason "why"; nothing was changed')
    const result = await run()
    writeToEventLog('done')
    return result
  } catch (failure) {
    writeToEventLog(messageOf(failure), failure instanceof RefusedError ? failure.why : undefined)
    throw failure
  }
}
