import { membersJson, membersText } from './members-text.ts'
import { formatOf, print, printJson, printMessage } from '../output/output.ts'
import { FORMAT_OPTION, type RpcOptions, withRpc } from '../client/rpc.ts'
import { tagsFrom } from '../options/tag-options.ts'
import { type CommandSpec, listOption, option } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [
    option('--name <RE>', 'only members whose name matches this regular expression'),
    option('--status <RE>', 'only members with a matching status: alive, leaving, left, failed'),
    option('--role <RE>', 'deprecated: use --tag role=RE'),
    listOption('--tag <KEY=RE>', 'only members whose tag KEY matches'),
    option('--detailed', 'also show protocol versions'),
    option('--watch', 'continue until Ctrl-C, and show each change'),
    FORMAT_OPTION,
  ],
  examples: ['muster members --status alive --tag role=backend -o json'],
  connection: 'rpc',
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

export async function runMembers(options: MembersOptions): Promise<void> {
  const { name = '', status = '', tag = [], role } = options
  const roleTag = role === undefined ? {} : { role }
  const filter = { name, status, tags: { ...tagsFrom(tag), ...roleTag } }
  if (options.watch === true) return (await import('./members-watch.ts')).watchMembers(options, filter)
  const members = await withRpc(options, client => client.members(filter))
  if (formatOf(options) === 'json') printJson(membersJson(members))
  else if (members.length > 0) print(membersText(members, options.detailed === true))
  else printMessage('No member matches')
}
