import { RefusedError } from '../../cluster/api/index.ts'
import { formatCount, generateKey, printable, UsageError } from '../../base/tools/index.ts'
import { type KeySummary, type RpcClient, RpcKeyError } from '../../gossip/serf/index.ts'
import { type RpcOptions, withRpc } from '../client/rpc.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'
import { readKeys } from '../options/key-input.ts'
import { resolveOutputFormat, print, printJson, printMessage } from '../output/output.ts'
import { formatTable } from '../output/table.ts'

export const command: CommandSpec = {
  options: [
    option('--list', 'list the keys, and how many nodes have each of them'),
    option('--rotate', 'install and save a new key on all nodes, and remove the old keys'),
    option('--install <KEY>', 'add a key on every node'),
    option('--use <KEY>', 'encrypt with this key, which all nodes must already have'),
    option('--remove <KEY>', 'remove a key that is no longer used for encryption'),
  ],
  notes:
    'Use - as KEY to read the key from standard input, where other users cannot see it. ' +
    '--rotate does not lock out an attacker who has stolen the key, because they would receive the new key too. See docs/guides/keys.md.',
  examples: ['muster keys --rotate', 'muster keys --install - <new.key'],
  connection: 'rpc',
  remote: { changes: ({ list }) => (list ? undefined : 'cluster') },
  run: runKeys,
}

interface KeysOptions extends RpcOptions {
  readonly list?: boolean
  readonly rotate?: boolean
  readonly install?: string
  readonly use?: string
  readonly remove?: string
}

const RESULT_TEXTS = {
  list: 'Keys, and how many nodes have each of them',
  install: 'All members now have the key',
  use: 'All members now encrypt with the key',
  remove: 'The key was removed from all members',
  rotate:
    'All members saved a new cluster key. New hosts and containers need this key to join. To see it: muster keys --list',
} as const

/**
 * The maximum number of attempts for each step of a key rotation. Retries are needed because each
 * member responds with a single packet, which can get lost.
 */
const STEP_TRIES = 3

type Operation = keyof typeof RESULT_TEXTS

/**
 * Lists or changes the encryption keys of all nodes. If some nodes fail, prints their errors,
 * and the exit status is 1.
 */
async function runKeys(options: KeysOptions): Promise<void> {
  const operation = selectOperation(options)
  const format = resolveOutputFormat(options)
  const given = operation === 'list' || operation === 'rotate' ? undefined : options[operation]
  const [key] = given === '-' ? await readKeys(given) : [given]
  const run = (client: RpcClient) =>
    operation === 'rotate' ? rotateKey(client) : client.runKeyOperation(operation, key)
  const response = await withRpc(options, run).catch((failure: unknown) => {
    if (!(failure instanceof RpcKeyError)) throw failure
    printNodeMessages(failure.response)
    if (format === 'json') printJson(failure.response)
    const advice = 'see the reasons above. All other nodes succeeded. You can run the command again'
    throw new RpcKeyError(`${failure.message}: ${advice}`, failure.response)
  })
  printNodeMessages(response)
  if (format === 'json') return printJson(response)
  printMessage(RESULT_TEXTS[operation])
  const rows = keyRows(response)
  if (rows.length > 0) print(formatTable(rows))
}

/**
 * Gives all members a new key, and removes all other keys. Each step only begins once all members have
 * finished the previous one, so the members can still communicate after an error.
 * @throws RefusedError if a member has failed, or fails during the rotation. RpcKeyError if a step
 *   fails
 */
async function rotateKey(client: RpcClient): Promise<KeySummary> {
  const members = await client.members()
  const namesOf = (status: string) =>
    members.filter(member => member.status === status).map(({ name }) => printable(name))
  const failed = namesOf('failed')
  const left = namesOf('left')
  if (failed.length > 0)
    throw new RefusedError(
      `the key was not changed: ${formatCount(failed.length, 'failed member')} would be locked out (${failed.join(', ')}). Wait for them to return, or remove them from the cluster: muster force-leave NAME`,
    )
  const step = async (...request: Parameters<RpcClient['runKeyOperation']>) => {
    for (let tries = 1; ; tries++) {
      try {
        const summary = await client.runKeyOperation(...request)
        // A key operation skips members that have failed since the rotation began, and still reports
        // success. Check that as many members took part as were alive at the start.
        if (summary.nodes >= namesOf('alive').length) return summary
        throw new RefusedError(
          'a member failed or left, so the key rotation was stopped. No member is locked out. Repeat the command when "muster members" shows no failed members',
        )
      } catch (failure) {
        if (tries === STEP_TRIES || !(failure instanceof RpcKeyError)) throw failure
      }
    }
  }
  const oldKeys = Object.keys((await step('list')).keys)
  const key = generateKey()
  await step('install', key)
  const summary = await step('use', key)
  for (const old of oldKeys) await step('remove', old)
  if (left.length > 0)
    printMessage(`To rejoin, ${left.join(', ')} will need the new key in cluster.encrypt`)
  return summary
}

/** Prints the errors and warnings that individual nodes reported. */
function printNodeMessages({ messages }: KeySummary): void {
  const rows = Object.entries(messages)
  if (rows.length > 0) printMessage(formatTable(rows))
}

/**
 * Returns the operation that the options select.
 * @throws UsageError unless exactly one operation is given
 */
function selectOperation(options: KeysOptions): Operation {
  const operations = Object.keys(RESULT_TEXTS) as Operation[]
  const [operation, ...more] = operations.filter(name => options[name] !== undefined)
  if (operation !== undefined && more.length === 0) return operation
  throw new UsageError('use one of -list, -rotate, -install KEY, -use KEY or -remove KEY')
}

/** Returns each key, and how many nodes have it. */
function keyRows({ keys, nodes }: KeySummary): string[][] {
  return Object.entries(keys).map(([key, count]) => [key, `[${count}/${nodes}]`])
}
