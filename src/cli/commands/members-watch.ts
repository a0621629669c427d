import { formatAddress, systemClock } from '../../base/index.ts'
import type { MembersFilter, SerfMember } from '../../serf/index.ts'
import { membersJson, membersText, printableMember, tagsText } from './members-text.ts'
import { formatOf, interruptSignal, print, printJson } from '../output/output.ts'
import { type RpcOptions, withRpc } from '../client/rpc.ts'
import { printable } from '../output/table.ts'

interface WatchOptions extends RpcOptions {
  readonly detailed?: boolean
}

const MEMBER_EVENTS = 'member-join,member-leave,member-failed,member-update,member-reap'
/** Moves the cursor to the upper left corner and clears the screen. */
const CLEAR = '\u001b[H\u001b[J'

/**
 * Prints the members, and then every change until Ctrl-C: on a terminal the whole table
 * again, otherwise one line for each change. The agent cannot filter events by member, so the
 * members are read again after each event.
 */
export async function watchMembers(options: WatchOptions, filter: MembersFilter): Promise<void> {
  const signal = interruptSignal()
  const isJson = formatOf(options) === 'json'
  const redrawsTable = !isJson && process.stdout.isTTY === true
  const printMembers = (members: readonly SerfMember[]) => {
    if (isJson) return printJson(membersJson(members), 'compact')
    const table = membersText(members, options.detailed === true)
    print(redrawsTable ? `${CLEAR}${table}\n\nCtrl-C ends` : table)
  }
  await withRpc(options, async client => {
    const events = await client.events(MEMBER_EVENTS, signal)
    let members = await client.members(filter) // after the subscription, so that no change is missed
    printMembers(members)
    for await (const _event of events) {
      const before = members
      members = await client.members(filter)
      if (redrawsTable) printMembers(members)
      else for (const change of changesBetween(before, members)) printChange(change, isJson)
    }
  })
}

export interface MemberChange {
  readonly change: 'joined' | 'updated' | 'gone' | SerfMember['status']
  readonly member: SerfMember
}

/** Finds members that are new or gone, or whose status, address or tags have changed. */
export function changesBetween(before: readonly SerfMember[], after: readonly SerfMember[]) {
  const previous = new Map(before.map(member => [member.name, member]))
  const names = new Set(after.map(({ name }) => name))
  const changes: MemberChange[] = []
  for (const member of after) {
    const old = previous.get(member.name)
    if (old === undefined) changes.push({ change: 'joined', member })
    else if (old.status !== member.status) changes.push({ change: member.status, member })
    else if (addressAndTags(old) !== addressAndTags(member)) changes.push({ change: 'updated', member })
  }
  for (const member of before) if (!names.has(member.name)) changes.push({ change: 'gone', member })
  return changes
}

function addressAndTags(member: SerfMember): string {
  return `${formatAddress(member)}  ${tagsText(member.tags)}`
}

function printChange({ change, member }: MemberChange, isJson: boolean): void {
  if (isJson) printJson({ change, member: printableMember(member) }, 'compact')
  else print(changeLine({ change, member }, systemClock.wallMs()))
}

/** Formats a change: `2026-11-21T09:34:47Z  n2  failed  10.0.0.2:7946  role=db`. */
export function changeLine({ change, member }: MemberChange, wallMs: number): string {
  const time = `${new Date(wallMs).toISOString().slice(0, 19)}Z`
  return printable(`${time}  ${member.name}  ${change}  ${addressAndTags(member)}`).trimEnd()
}
