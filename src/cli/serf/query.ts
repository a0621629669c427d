import type { ReceivedResponse } from '../../gossip/serf/index.ts'
import { sortedRecord } from '../output/sorted.ts'
import { withAgent } from './connect.ts'
import {
  type Console,
  parseOptions,
  parseTags,
  printError,
  printErrorAndHelp,
  printLine,
  type SerfCommand,
} from './console.ts'
import { jsonText } from './go-text.ts'
import { TOO_MANY_ARGUMENTS } from './texts.ts'

const FLAGS = {
  format: 'text',
  node: 'list',
  tag: 'list',
  timeout: 'duration',
  'no-ack': 'boolean',
  'relay-factor': 'integer',
} as const

export const serfCommand: SerfCommand = async (args, console) => {
  const parsed = parseOptions(console, 'query', FLAGS, args)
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
  return withAgent(console, flags, 'Error sending query', async client => {
    // Serf, too, checks the format only after it has connected.
    if (format !== 'text' && format !== 'json') return printError(console, `Invalid format: ${format}`)
    const stream = await client.query(params, signal)
    if (format === 'text') printLine(console, `Query '${name}' dispatched`)
    const responses: ReceivedResponse[] = []
    try {
      for await (const response of stream) {
        if (format === 'text') printResponse(console, response)
        responses.push(response)
      }
    } catch {
      // As in Serf, a lost connection is no error: the responses so far are printed.
    }
    if (signal.aborted) return 1 // Ctrl-C
    printLine(
      console,
      format === 'json' ? responsesJson(responses) : totalsText(responses, params.wantAck),
    )
    return 0
  })
}

function printResponse(console: Console, { kind, from, payload }: ReceivedResponse): void {
  if (kind === 'ack') return printLine(console, `Ack from '${from}'`)
  const bytes = payload.at(-1) === 0x0a ? payload.subarray(0, -1) : payload
  console.out(Buffer.concat([Buffer.from(`Response from '${from}': `), bytes, Buffer.from('\n')]))
}

function totalsText(responses: readonly ReceivedResponse[], wantAck: boolean): string {
  const acks = responses.filter(({ kind }) => kind === 'ack').length
  return `${wantAck ? `Total Acks: ${acks}\n` : ''}Total Responses: ${responses.length - acks}`
}

function responsesJson(answers: readonly ReceivedResponse[]): string {
  const acks = answers.filter(({ kind }) => kind === 'ack').map(({ from }) => from)
  const responses = answers.filter(({ kind }) => kind === 'response')
  return jsonText({
    Acks: acks.length === 0 ? null : acks, // Serf prints an empty list as null
    Responses: sortedRecord(Object.fromEntries(responses.map(({ from, payload }) => [from, payload]))),
  })
}
