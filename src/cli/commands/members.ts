import { systemClock } from '../../base/tools/index.ts'
import type { MembersFilter, SerfMember } from '../../gossip/serf/index.ts'
import { type RpcOptions, withRpc } from '../client/rpc.ts'
import { type CommandSpec, listOption, option } from '../options/command-spec.ts'
import { parseTags } from '../options/tag-options.ts'
import {
  formatMemberChange,
  diffMembers,
  type WatchedChange,
  toMembersJson,
  membersText,
  toPrintableMemberJson,
} from '../output/members-text.ts'
import {
  resolveOutputFormat,
  createInterruptSignal,
  parseFormat,
  print,
  printJson,
  printMessage,
} from '../output/output.ts'

export const command: CommandSpec = {
  options: [
    option('--name <RE>', 'only members whose name matches this regular expression'),
    option('--status <RE>', 'only members with a matching status: alive, leaving, left, failed'),
    option('--role <RE>', 'deprecated: use --tag role=RE'),
    listOption('--tag <KEY=RE>', 'only members whose tag KEY matches the regular expression RE'),
    option('--detailed', 'also show protocol versions'),
    option('--watch', 'keep showing changes until you press Ctrl-C'),
    option('--format <FORMAT>', 'the same as -o, for compatibility with Serf').argParser(parseFormat),
  ],
  examples: ['muster members --status alive --tag role=backend -o json'],
  connection: 'rpc',
  remote: {},
  run: runMembers,
}

interface MembersOptions extends RpcOptions {
  readonly name?: string
  readonly status?: string
  readonly role?: string
  readonly tag?: readonly string[]
  readonly detailed?: boolean
  readonly watch?: boolean
}

async function runMembers(options: MembersOptions): Promise<void> {
  const { name = '', status = '', tag = [], role } = options
  const roleTag = role === undefined ? {} : { role }
  const filter = { name, status, tags: { ...parseTags(tag), ...roleTag } }
  if (options.watch === true) return watchMembers(options, filter)
  const members = await withRpc(options, client => client.members(filter))
  if (resolveOutputFormat(options) === 'json') printJson(toMembersJson(members))
  else if (members.length > 0) print(membersText(members, options.detailed === true))
  else printMessage('No member matches')
}

const MEMBER_EVENTS = 'member-join,member-leave,member-failed,member-update,member-reap'
/** Moves the cursor to the upper left corner and clears the screen. */
const CLEAR = '\u001b[H\u001b[J'

/**
 * Prints the members, and then every change until Ctrl-C. In a terminal, it redraws the whole table,
 * and otherwise it prints one line per change. The agent can't filter events by member, so the member
 * list is read again after each event.
 */
async function watchMembers(options: MembersOptions, filter: MembersFilter): Promise<void> {
  const signal = createInterruptSignal()
  const isJson = resolveOutputFormat(options) === 'json'
  const redrawsTable = !isJson && process.stdout.isTTY === true
  const printMembers = (members: readonly SerfMember[]) => {
    if (isJson) return printJson(toMembersJson(members), 'compact')
    const table = membersText(members, options.detailed === true)
    print(redrawsTable ? `${CLEAR}${table}\n\nPress Ctrl-C to exit` : table)
  }
  await withRpc(options, async client => {
    const events = await client.subscribeToEvents(MEMBER_EVENTS, signal)
    let members = await client.members(filter) // read after subscribing, so that no change is missed
    printMembers(members)
    for await (const _event of events) {
      const before = members
      members = await client.members(filter)
      if (redrawsTable) printMembers(members)
      else for (const change of diffMembers(before, members)) printChange(change, isJson)
    }
  })
}

function printChange({ change, member }: WatchedChange, isJson: boolean): void {
  if (isJson) printJson({ change, member: toPrintableMemberJson(member) }, 'compact')
  else print(formatMemberChange({ change, member }, systemClock.wallMs()))
}
