import { type AddressMoved, apiRequest } from '../../cluster/api/index.ts'
import { messageOf, poll, printable, shell, systemClock } from '../../base/tools/index.ts'
import { remainingConnectionsText } from '../../balancer/vip/sentences.ts'
import { printMessage } from '../output/output.ts'

/**
 * The progress of moving a virtual IP from one load balancer to another. The state `returned` means
 * that the virtual IP moved back to the original load balancer.
 */
export interface MoveProgress extends AddressMoved {
  readonly state: 'done' | 'waiting' | 'returned'
  /**
   * The number of connections that the previously active load balancer still has, or undefined if
   * unknown.
   */
  readonly connections?: number | undefined
  /** A human-readable description of the state. */
  readonly text: string
}

const POLL_MS = 250
/**
 * The shortest time between two progress lines. Without it, a line would be printed each second, because
 * the line contains the age of the oldest connection.
 */
const PRINT_MS = 2_000

/**
 * Waits for virtual IP moves to finish, and prints their progress. Returns when the previously active
 * load balancers have no connections left, `waitMs` has passed, or `signal` is aborted.
 * @param polledSide which load balancer to poll for each move:
 * - `from`: the previously active one, which is the first to know how many connections it has left.
 * - `to`: the newly active one, which decides whether the next move may begin.
 * @returns the latest progress of each move
 */
export async function waitForMoves(
  socket: string,
  moves: readonly AddressMoved[],
  waitMs: number,
  signal: AbortSignal,
  polledSide: 'from' | 'to' = 'from',
): Promise<MoveProgress[]> {
  let printAtMs = systemClock.nowMs() + POLL_MS
  let printed = ''
  let all = await Promise.all(
    moves.map(move => fetchMoveProgress(socket, move, move[polledSide], signal)),
  )
  const haveEnded = async () => {
    const next = await Promise.all(
      all.map(async move =>
        move.state === 'waiting' ? fetchMoveProgress(socket, move, move[polledSide], signal) : move,
      ),
    )
    if (signal.aborted) return true
    all = next
    const lines = all.filter(({ state }) => state === 'waiting').map(({ text }) => printable(text))
    if (lines.length > 0 && lines.join() !== printed && systemClock.nowMs() >= printAtMs) {
      printMessage(lines.join('\n'))
      printed = lines.join()
      printAtMs = systemClock.nowMs() + PRINT_MS
    }
    return lines.length === 0
  }
  if (waitMs > 0 && all.some(({ state }) => state === 'waiting'))
    await poll(haveEnded, { firstPauseMs: POLL_MS, pauseMs: POLL_MS, timeoutMs: waitMs, signal })
  return all
}

async function fetchMoveProgress(
  socket: string,
  { ip, from, to }: AddressMoved,
  node: string,
  signal: AbortSignal,
): Promise<MoveProgress> {
  const progress = (state: MoveProgress['state'], text: string, connections?: number) =>
    ({ ip, from, to, state, connections, text }) satisfies MoveProgress
  try {
    const { addresses } = await apiRequest(socket, 'GET /v1/addresses', { node }, signal)
    const address = addresses.find(shared => shared.ip === ip)
    const old = address?.balancers.find(({ name }) => name === from)
    if (address === undefined || old === undefined)
      return progress('waiting', `${from} is not reporting how many connections are open to ${ip}`)
    if (address.active.includes(from))
      return address.active.length === 1 && address.movingTo === undefined
        ? progress('returned', `${from} holds ${ip} again; to see why: ${shell`muster history ${ip}`}`)
        : progress('waiting', `${from} still holds ${ip}, too`)
    return old.isDraining && old.connections !== 0
      ? progress('waiting', `${from} ${remainingConnectionsText(old)} (${ip})`, old.connections)
      : progress('done', `${from} has no more connections to ${ip}`, 0)
  } catch (failure) {
    return progress(
      'waiting',
      `cannot ask ${node} how many connections are still open on ${from}: ${messageOf(failure)}`,
    )
  }
}
