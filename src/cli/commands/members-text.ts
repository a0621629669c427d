import { formatAddress } from '../../base/index.ts'
import type { SerfMember } from '../../serf/index.ts'
import { usesColour } from '../output/output.ts'
import { memberJson } from '../serf/members.ts'
import { formatTable, printable } from '../output/table.ts'

/** Formats members like `serf members`, but sorted by name. */
export function membersText(members: readonly SerfMember[], isDetailed: boolean): string {
  const rows = [...members].sort(byName).map(member => {
    const row = [member.name, formatAddress(member), member.status, tagsText(member.tags)]
    if (!isDetailed) return row
    row.push(`Protocol Version: ${member.delegateCur}`)
    row.push(`Available Protocol Range: [${member.delegateMin}, ${member.delegateMax}]`)
    // A member that fails often (`flaps`) stays `failed` for a while after its return.
    const held = member.isHeld === true ? ', held back' : ''
    if (member.flaps !== undefined) row.push(`Flaps: ${member.flaps}${held}`)
    return row
  })
  return formatTable(rows, usesColour() ? paintStatus : undefined).trim()
}

export function tagsText(tags: Readonly<Record<string, string>>): string {
  return Object.entries(tags)
    .map(([key, value]) => `${key}=${value}`)
    .sort()
    .join(',')
}

const STATUS_COLUMN = 2
/** ANSI codes of green, yellow, faint and red. */
const COLOURS: Readonly<Record<string, number>> = { alive: 32, leaving: 33, left: 2, failed: 31 }

function paintStatus(cell: string, column: number): string {
  const colour = column === STATUS_COLUMN ? COLOURS[cell.trim()] : undefined
  return colour === undefined ? cell : `\u001b[${colour}m${cell}\u001b[0m`
}

/** Returns the members in the form of Serf's JSON, which has null instead of an empty list. */
export function membersJson(members: readonly SerfMember[]): object {
  return { members: members.length === 0 ? null : [...members].sort(byName).map(printableMember) }
}

/** Returns a member in the form of Serf's JSON, without control characters in the name. */
export function printableMember(member: SerfMember): object {
  return { ...memberJson(member), name: printable(member.name) }
}

function byName(a: SerfMember, b: SerfMember): number {
  return a.name < b.name ? -1 : 1
}
