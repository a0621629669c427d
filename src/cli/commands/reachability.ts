import { EXIT } from '../output/exit.ts'
import { formatOf, interruptSignal, print, printJson, printMessage } from '../output/output.ts'
import { type RpcOptions, withRpc } from '../client/rpc.ts'
import { printable } from '../output/table.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [option('--verbose', 'also name the members that answer')],
  examples: ['muster reachability --verbose'],
  connection: 'rpc',
  run: runReachability,
}

interface ReachabilityOptions extends RpcOptions {
  readonly verbose?: boolean
}

interface Reachability {
  /** Number of members in all states. */
  readonly members: number
  readonly alive: number
  /** The names of the members that answered. */
  readonly acks: readonly string[]
  /** Alive members that did not answer. */
  readonly missing: readonly string[]
  /** Members that answered, but do not count as alive. */
  readonly surplus: readonly string[]
  /** Names that answered more than once, because several nodes have the same name. */
  readonly doubled: readonly string[]
}

/**
 * Asks all alive members for an ack. The exit status is 1 if acks are missing or unexpected,
 * or after Ctrl-C.
 */
async function runReachability(options: ReachabilityOptions): Promise<void> {
  const signal = interruptSignal()
  const result = await withRpc(options, async client => {
    const members = await client.members()
    const aliveNames = new Set(
      members.filter(({ status }) => status === 'alive').map(({ name }) => name),
    )
    printMessage(`Total members: ${members.length}, live members: ${aliveNames.size}. Asking them…`)
    const acks: string[] = []
    for await (const { from } of await client.query({ name: '_serf_ping', wantAck: true }, signal)) {
      if (options.verbose === true) printMessage(`Ack from '${printable(from)}'`)
      acks.push(from)
    }
    return compareAcks(members.length, aliveNames, acks)
  })
  if (signal.aborted) printMessage('Interrupted; this is the result so far')
  if (formatOf(options) === 'json') printJson(result)
  else print(resultText(result))
  const hasProblem = [result.missing, result.surplus, result.doubled].some(names => names.length > 0)
  if (signal.aborted || hasProblem) process.exitCode = EXIT.failed
}

export function compareAcks(
  memberCount: number,
  aliveNames: ReadonlySet<string>,
  acks: string[],
): Reachability {
  const answered = new Set(acks)
  return {
    members: memberCount,
    alive: aliveNames.size,
    acks: [...answered],
    missing: [...aliveNames].filter(name => !answered.has(name)),
    surplus: [...answered].filter(name => !aliveNames.has(name)),
    doubled: [...new Set(acks.filter((name, index) => acks.indexOf(name) !== index))],
  }
}

export function resultText({ missing, surplus, doubled }: Reachability): string {
  const list = (names: readonly string[]) => names.map(printable).join(', ')
  const problems: string[] = []
  if (missing.length > 0)
    problems.push(
      `No ack from: ${list(missing)}. Is their gossip port open both ways, for UDP and TCP?`,
    )
  if (surplus.length > 0)
    problems.push(`Acks from members that do not count as alive: ${list(surplus)}. Are probes lost?`)
  if (doubled.length > 0)
    problems.push(`More than one ack from: ${list(doubled)}. Two nodes have the same name; rename one.`)
  return problems.length === 0 ? 'Successfully contacted all live nodes' : problems.join('\n')
}
