import type { RpcClient } from '../../gossip/serf/index.ts'
import { runOrPrintError, withAgent } from './connect.ts'
import { type Console, parseOptions, printError, printLine, type SerfCommand } from './console.ts'

export const serfCommand: SerfCommand = async (args, console) => {
  const parsed = parseOptions(console, 'reachability', { verbose: 'boolean' }, args)
  if (parsed === undefined) return 1
  const signal = console.interruptSignal()
  return withAgent(console, parsed.flags, 'Error getting members', async client => {
    const members = await client.members()
    const alive = new Set(members.filter(({ status }) => status === 'alive').map(({ name }) => name))
    printLine(console, `Total members: ${members.length}, live members: ${alive.size}`)
    printLine(console, 'Starting reachability test...')
    return runOrPrintError(console, 'Error sending query', async () => {
      const acks = await askForAcks(client, console, parsed.flags.verbose === true, signal)
      return signal.aborted
        ? printError(console, 'Test interrupted')
        : printResult(console, alive, acks)
    })
  })
}

/** @returns the names of the members that have answered, with duplicates */
async function askForAcks(
  client: RpcClient,
  console: Console,
  isVerbose: boolean,
  signal: AbortSignal,
): Promise<string[]> {
  // Members answer Serf's query `_serf_ping` only with acks.
  const responses = await client.query({ name: '_serf_ping', wantAck: true }, signal)
  const startedMs = console.clock.nowMs()
  const elapsedS = () => ((console.clock.nowMs() - startedMs) / 1000).toFixed(2)
  const acks: string[] = []
  let lastAckS = elapsedS()
  for await (const { from } of responses) {
    if (isVerbose) printLine(console, `\tAck from '${from}'`)
    if (acks.includes(from)) printLine(console, `Duplicate response from '${from}'`)
    acks.push(from)
    lastAckS = elapsedS()
  }
  if (isVerbose)
    printLine(console, `Query time: ${elapsedS()} sec, time to last response: ${lastAckS} sec`)
  return acks
}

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
function printResult(console: Console, alive: ReadonlySet<string>, acks: readonly string[]): number {
  const answered = new Set(acks)
  const hasDuplicates = answered.size < acks.length
  if (hasDuplicates) printLine(console, DUPLICATE_ACKS_HINT)
  if (acks.length === alive.size) {
    printLine(console, 'Successfully contacted all live nodes')
    return hasDuplicates ? 1 : 0
  }
  const missing = [...alive].filter(name => !answered.has(name))
  const surplus = [...answered].filter(name => !alive.has(name))
  const [heading, names, hint] =
    acks.length > alive.size
      ? ['Received more acks than live nodes! Acks from non-live nodes:', surplus, EXTRA_ACKS_HINT]
      : ['Received less acks than live nodes! Missing acks from:', missing, MISSING_ACKS_HINT]
  return printError(console, [heading, ...names.map(name => `\t${name}`), hint, TIPS].join('\n'))
}
