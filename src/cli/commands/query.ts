import { parseDuration } from '../../base/index.ts'
import type { QueryAnswer } from '../../serf/index.ts'
import { EXIT } from '../output/exit.ts'
import { formatOf, interruptSignal, print, printJson, printMessage } from '../output/output.ts'
import { FORMAT_OPTION, type RpcOptions, withRpc } from '../client/rpc.ts'
import { printableLines } from '../output/table.ts'
import { tagsFrom } from '../options/tag-options.ts'
import { UsageError } from '../output/usage-error.ts'
import { toInteger } from '../options/to-integer.ts'
import { type CommandSpec, listOption, option } from '../options/command-spec.ts'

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

/**
 * Sends a query to the cluster, and prints the answers until the query times out. After
 * Ctrl-C, the exit status is 1.
 */
async function runQuery(options: QueryOptions, name: string, payload = ''): Promise<void> {
  const format = formatOf(options)
  const params = { name, payload: Buffer.from(payload), ...paramsFrom(options) }
  const signal = interruptSignal()
  const acks: string[] = []
  const responses: Record<string, string> = {}
  const handleAnswer = ({ kind, from, payload: bytes }: QueryAnswer) => {
    const sender = printableLines(from)
    if (kind === 'ack') {
      acks.push(from)
      if (format === 'text') printMessage(`Ack from '${sender}'`)
      return
    }
    const text = Buffer.from(bytes).toString()
    responses[from] = text
    if (format === 'text')
      print(`Response from '${sender}': ${printableLines(text.replace(/\n$/, ''))}`)
  }
  await withRpc(options, async client => {
    const answers = await client.query(params, signal)
    if (format === 'text') printMessage(`Query '${name}' dispatched`)
    for await (const answer of answers) handleAnswer(answer)
  })
  if (format === 'json') printJson({ Acks: acks, Responses: responses })
  else {
    if (params.wantAck) printMessage(`Total Acks: ${acks.length}`)
    printMessage(`Total Responses: ${Object.keys(responses).length}`)
  }
  if (signal.aborted) process.exitCode = EXIT.failed
}

function paramsFrom(options: QueryOptions) {
  const relayFactor = toInteger('relay-factor', options.relayFactor, 0, 255) ?? 0
  const timeoutMs = parseDuration(options.timeout ?? '0') // 0: the agent decides
  if (timeoutMs === undefined)
    throw new UsageError(`--timeout: "${options.timeout}" is not a duration; write 500ms or 15s`)
  const filters = { nodes: options.node ?? [], tags: tagsFrom(options.tag ?? []) }
  return { filters, relayFactor, timeoutMs, wantAck: options.ack !== false }
}
