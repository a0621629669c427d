import { type Clock, systemClock } from '../../base/tools/index.ts'
import type { RpcClient, SerfMember } from '../../gossip/serf/index.ts'
import { type RpcOptions, runOverRpc } from '../client/rpc.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'
import { EXIT } from '../output/exit.ts'
import { interruptSignal, printMessage } from '../output/output.ts'
import type { Printer } from '../output/printer.ts'
import { runOrPrintError, withAgent } from '../serf/connect.ts'
import { type Console, parseOptions, printError, printLine, type SerfCommand } from '../serf/console.ts'

export const command: CommandSpec = {
  options: [option('--verbose', 'also name the members that answer')],
  examples: ['muster reachability --verbose'],
  connection: 'rpc',
  run: runReachability,
}

interface ReachabilityOptions extends RpcOptions {
  readonly verbose?: boolean
}

export const serfCommand: SerfCommand = async (args, console) => {
  const parsed = parseOptions(console, 'reachability', { verbose: 'boolean' }, args)
  if (parsed === undefined) return 1
  const signal = console.interruptSignal()
  return withAgent(console, parsed.flags, 'Error getting members', async (client, printer) => {
    const members = await client.members()
    return runOrPrintError(console, 'Error sending query', async () => {
      const test = { members, isVerbose: parsed.flags.verbose === true, clock: console.clock, signal }
      const { result, ackCount } = await askForAcks(client, printer, test)
      if (signal.aborted) return printError(console, 'Test interrupted')
      return printSerfResult(console, result, ackCount)
    })
  })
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
  await runOverRpc(options, async (client, printer) => {
    const members = await client.members()
    const test = { members, isVerbose: options.verbose === true, clock: systemClock, signal }
    const { result } = await askForAcks(client, printer, test)
    if (signal.aborted) printMessage('Interrupted; this is the result so far')
    for (const line of resultLines(result)) printer.data(line)
    const hasProblem = [result.missing, result.surplus, result.doubled].some(names => names.length > 0)
    if (signal.aborted || hasProblem) process.exitCode = EXIT.failed
    return result
  })
}

interface Test {
  readonly members: readonly SerfMember[]
  readonly isVerbose: boolean
  readonly clock: Clock
  readonly signal: AbortSignal
}

/** @returns `ackCount`: the number of acks, with duplicates */
async function askForAcks(
  client: RpcClient,
  printer: Printer,
  { members, isVerbose, clock, signal }: Test,
) {
  const aliveNames = new Set(members.filter(({ status }) => status === 'alive').map(({ name }) => name))
  printer.message(`Total members: ${members.length}, live members: ${aliveNames.size}`)
  printer.message('Starting reachability test...')
  // Members answer Serf's query `_serf_ping` only with acks.
  const answers = await client.query({ name: '_serf_ping', wantAck: true }, signal)
  const startedMs = clock.nowMs()
  const elapsedS = () => ((clock.nowMs() - startedMs) / 1000).toFixed(2)
  const acks: string[] = []
  let lastAckS = elapsedS()
  for await (const { from } of answers) {
    if (isVerbose) printer.message(`\tAck from '${from}'`)
    if (acks.includes(from)) printer.message(`Duplicate response from '${from}'`)
    acks.push(from)
    lastAckS = elapsedS()
  }
  if (isVerbose)
    printer.message(`Query time: ${elapsedS()} sec, time to last response: ${lastAckS} sec`)
  return { result: compareAcks(members.length, aliveNames, acks), ackCount: acks.length }
}

/** @param acks the names that answered, with duplicates */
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

/** Returns a sentence for each kind of problem, or says that there is none. */
export function resultLines({ missing, surplus, doubled }: Reachability): string[] {
  const list = (names: readonly string[]) => names.join(', ')
  const problems: string[] = []
  if (missing.length > 0)
    problems.push(
      `No ack from: ${list(missing)}. Is their gossip port open both ways, for UDP and TCP?`,
    )
  if (surplus.length > 0)
    problems.push(`Acks from members that do not count as alive: ${list(surplus)}. Are probes lost?`)
  if (doubled.length > 0)
    problems.push(`More than one ack from: ${list(doubled)}. Two nodes have the same name; rename one.`)
  return problems.length === 0 ? [SUCCESS] : problems
}

const SUCCESS = 'Successfully contacted all live nodes'
const CAUSE = 'due to a misconfiguration or network issue.'
const EXTRA_ACKS_HINT = `This could mean Serf is detecting false-failures ${CAUSE}`
const MISSING_ACKS_HINT = `This could mean Serf gossip packets are being lost ${CAUSE}`
const DUPLICATE_ACKS_HINT =
  'Duplicate responses means there is a misconfiguration. Verify that node names are unique.'
const TIPS = `
Troubleshooting tips:
* Ensure that the bind addr:port is accessible by all other nodes
* If an advertise address is set, ensure it routes to the bind address
* Check that no nodes are behind a NAT
* If nodes are behind firewalls or iptables, check that Serf traffic is permitted (UDP and TCP)
* Verify networking equipment is functional`

/**
 * Prints the result as Serf does. Serf compares only the number of acks with the number of alive
 * members. So it reports success if one ack is missing and another ack is unexpected.
 */
function printSerfResult(
  console: Console,
  { alive, missing, surplus, doubled }: Reachability,
  ackCount: number,
): number {
  if (doubled.length > 0) printLine(console, DUPLICATE_ACKS_HINT)
  if (ackCount === alive) {
    printLine(console, SUCCESS)
    return doubled.length > 0 ? 1 : 0
  }
  const [heading, names, hint] =
    ackCount > alive
      ? ['Received more acks than live nodes! Acks from non-live nodes:', surplus, EXTRA_ACKS_HINT]
      : ['Received less acks than live nodes! Missing acks from:', missing, MISSING_ACKS_HINT]
  return printError(console, [heading, ...names.map(name => `\t${name}`), hint, TIPS].join('\n'))
}
