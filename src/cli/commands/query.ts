import { parseDuration } from '../../base/tools/index.ts'
import type { QueryAnswer, RpcClient } from '../../gossip/serf/index.ts'
import { FORMAT_OPTION, type RpcOptions, runOverRpc } from '../client/rpc.ts'
import { type CommandSpec, listOption, option } from '../options/command-spec.ts'
import { tagsFrom } from '../options/tag-options.ts'
import { toInteger } from '../options/to-integer.ts'
import { EXIT } from '../output/exit.ts'
import { interruptSignal } from '../output/output.ts'
import { type Printer, SILENT } from '../output/printer.ts'
import { sortedRecord } from '../output/sorted.ts'
import { UsageError } from '../output/usage-error.ts'
import { withAgent } from '../serf/connect.ts'
import {
  parseOptions,
  parseTags,
  printError,
  printErrorAndHelp,
  printLine,
  type SerfCommand,
} from '../serf/console.ts'
import { jsonText } from '../serf/go-text.ts'
import { TOO_MANY_ARGUMENTS } from '../serf/texts.ts'

export const command: CommandSpec = {
  options: [
    listOption('--node <NAME>', 'a node to ask (default: all)'),
    listOption('--tag <KEY=RE>', 'only nodes whose tag matches'),
    option('--timeout <DURATION>', 'how long to wait (default: 3.2s, longer with 10 members or more)'),
    option('--no-ack', 'do not ask for acks'),
    option('--relay-factor <N>', 'also send answers through N other members, 0 to 255 (default: 0)'),
    FORMAT_OPTION,
  ],
  examples: ['muster query --timeout 2s --tag role=backend load -o json'],
  connection: 'rpc',
  run: (options, [name = '', payload]) => runQuery(options, name, payload),
}

interface QueryOptions extends RpcOptions {
  readonly node?: readonly string[]
  readonly tag?: readonly string[]
  readonly timeout?: string
  readonly ack?: boolean
  readonly relayFactor?: string
}

const SERF_FLAGS = {
  format: 'text',
  node: 'list',
  tag: 'list',
  timeout: 'duration',
  'no-ack': 'boolean',
  'relay-factor': 'integer',
} as const

export const serfCommand: SerfCommand = async (args, console) => {
  const parsed = parseOptions(console, 'query', SERF_FLAGS, args)
  if (parsed === undefined) return 1
  const { flags } = parsed
  const { format = 'text', timeout: timeoutNs = 0 } = flags
  const tags = parseTags(console, flags.tag ?? [])
  if (tags === undefined) return 1
  const [name, payload = '', ...more] = parsed.rest
  if (name === undefined) return printErrorAndHelp(console, 'query', 'A query name must be specified.')
  if (more.length > 0) return printErrorAndHelp(console, 'query', TOO_MANY_ARGUMENTS)
  const relayFactor = flags['relay-factor'] ?? 0
  if (relayFactor < 0 || relayFactor > 255)
    return printError(console, 'Relay factor must be between 0 and 255')
  const params = {
    name,
    payload: Buffer.from(payload),
    filters: { nodes: flags.node ?? [], tags },
    relayFactor,
    wantAck: flags['no-ack'] !== true,
    timeoutMs: timeoutNs / 1e6, // with 0, the agent uses its default
  }
  const signal = console.interruptSignal()
  return withAgent(console, flags, 'Error sending query', async (client, printer) => {
    // Serf, too, checks the format only after it has connected.
    if (format !== 'text' && format !== 'json') return printError(console, `Invalid format: ${format}`)
    // As in Serf, a lost connection is no error: the answers so far are printed.
    const { acks, responses } = await sendQuery(
      client,
      format === 'text' ? printer : SILENT,
      params,
      signal,
    )
    if (signal.aborted) return 1 // Ctrl-C
    // Serf prints an empty list as null.
    const document = {
      Acks: acks.length === 0 ? null : acks,
      Responses: sortedRecord(Object.fromEntries(responses)),
    }
    if (format === 'json') printLine(console, jsonText(document))
    return 0
  })
}

/** Sends a query, and prints the answers. After Ctrl-C, the exit status is 1. */
async function runQuery(options: QueryOptions, name: string, payload = ''): Promise<void> {
  const params = { name, payload: Buffer.from(payload), ...paramsFrom(options) }
  const signal = interruptSignal()
  await runOverRpc(options, async (client, printer) => {
    const { acks, responses, failure } = await sendQuery(client, printer, params, signal)
    if (failure !== undefined) throw failure
    const texts = responses.map(([node, bytes]) => [node, Buffer.from(bytes).toString()] as const)
    return { Acks: acks, Responses: Object.fromEntries(texts) }
  })
  if (signal.aborted) process.exitCode = EXIT.failed
}

/**
 * Sends a query, and prints the answers until it times out or `signal` is aborted.
 * @returns the answers. `failure`: the connection was lost before the end
 */
async function sendQuery(
  client: RpcClient,
  printer: Printer,
  params: Parameters<RpcClient['query']>[0],
  signal: AbortSignal,
) {
  const answers = await client.query(params, signal)
  printer.message(`Query '${params.name}' dispatched`)
  const acks: string[] = []
  const responses: [node: string, payload: Uint8Array][] = []
  let failure: unknown
  try {
    for await (const answer of answers) {
      printAnswer(printer, answer)
      if (answer.kind === 'ack') acks.push(answer.from)
      else responses.push([answer.from, answer.payload])
    }
  } catch (thrown) {
    failure = thrown
  }
  if (!signal.aborted) {
    if (params.wantAck === true) printer.message(`Total Acks: ${acks.length}`)
    printer.message(`Total Responses: ${responses.length}`)
  }
  return { acks, responses, failure }
}

function printAnswer(printer: Printer, { kind, from, payload }: QueryAnswer): void {
  if (kind === 'ack') return printer.message(`Ack from '${from}'`)
  printer.data(`Response from '${from}': `, payload.at(-1) === 0x0a ? payload.subarray(0, -1) : payload)
}

function paramsFrom(options: QueryOptions) {
  const relayFactor = toInteger('relay-factor', options.relayFactor, 0, 255) ?? 0
  const timeoutMs = parseDuration(options.timeout ?? '0') // 0: the agent decides
  if (timeoutMs === undefined)
    throw new UsageError(`--timeout: "${options.timeout}" is not a duration; write 500ms or 15s`)
  const filters = { nodes: options.node ?? [], tags: tagsFrom(options.tag ?? []) }
  return { filters, relayFactor, timeoutMs, wantAck: options.ack !== false }
}
