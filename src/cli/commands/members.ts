import { membersJson, membersText } from './members-text.ts'
import { formatOf, print, printJson, printMessage } from '../output/output.ts'
import { type RpcOptions, withRpc } from '../client/rpc.ts'
import { tagsFrom } from '../options/tag-options.ts'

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
