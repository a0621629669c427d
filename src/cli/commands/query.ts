import { formatCount, parseDuration, printable, UsageError } from '../../base/tools/index.ts'
import { expandHostName } from '../client/member-name.ts'
import { type RpcOptions, withRpc } from '../client/rpc.ts'
import { type CommandSpec, listOption, option } from '../options/command-spec.ts'
import { parseTags } from '../options/tag-options.ts'
import { resolveOutputFormat, print, printMessageOrJson } from '../output/output.ts'

export const command: CommandSpec = {
  options: [
    listOption('--node <NAME>', 'ask only this member'),
    listOption(
      '--tag <KEY=RE>',
      'query only members whose tag KEY contains a match for the regular expression RE',
    ),
    option(
      '--timeout <DURATION>',
      'how long to wait for responses (default: several seconds, longer in a large cluster)',
    ),
  ],
  notes: 'A handler gets the payload on its standard input. Its output is the response.',
  examples: ['muster query free-disk /var --tag role=backend'],
  connection: 'rpc',
  run: (options, [name = '', payload = '']) => runQuery(options, name, Buffer.from(payload)),
}

interface QueryOptions extends RpcOptions {
  readonly node?: readonly string[]
  readonly tag?: readonly string[]
  readonly timeout?: string
}

async function runQuery(options: QueryOptions, name: string, payload: Uint8Array): Promise<void> {
  const timeoutMs = parseDuration(options.timeout ?? '0s') // 0 lets the agent choose the timeout
  if (timeoutMs === undefined)
    throw new UsageError(
      `--timeout: "${options.timeout}" is not a duration; use a value such as 30s or 5m`,
    )
  const tags = parseTags(options.tag ?? [])
  const reached: string[] = []
  const responses: { from: string; text: string }[] = []
  await withRpc(options, async client => {
    const members = options.node === undefined ? [] : await client.members()
    const nodes = (options.node ?? []).map(typed => expandHostName(typed, members))
    const filters = { nodes, tags }
    const replies = await client.query({ name, payload, filters, timeoutMs, wantAck: true })
    for await (const reply of replies) {
      if (reply.kind === 'ack') reached.push(reply.from)
      else responses.push({ from: reply.from, text: Buffer.from(reply.payload).toString() })
    }
  })
  if (resolveOutputFormat(options) === 'text')
    for (const { from, text } of responses)
      for (const line of text.trimEnd().split('\n')) print(printable(`${from}  ${line}`))
  const summary = `The query reached ${formatCount(reached.length, 'member')}; ${responses.length} responded`
  printMessageOrJson(options, summary, { reached, responses })
}
