import { formatAddress, printable } from '../../base/tools/index.ts'
import { withoutInternalTags } from '../../cluster/tags/tags.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'
import { usesColor } from './output.ts'
import { sortedRecord } from './sorted.ts'
import { formatTable } from './table.ts'

/**
 * Formats members like `serf members`, but sorted by name, and without the tags that only agents read.
 */
export function membersText(members: readonly SerfMember[], isDetailed: boolean): string {
  const rows = [...members].sort(byName).map(member => {
    const row = memberCells({ ...member, tags: withoutInternalTags(member.tags) }, isDetailed)
    // `flaps` counts a member's recent failures. A member that keeps failing is held back, which means
    // that it is still treated as `failed` for a while after it responds again.
    const held = member.isHeld === true ? ', held back' : ''
    return isDetailed && member.flaps !== undefined ? [...row, `Flaps: ${member.flaps}${held}`] : row
  })
  return formatTable(rows, usesColor() ? colorStatusCell : undefined).trim()
}

/** Returns the cells of a member's row, as in the table of `serf members`. */
function memberCells(member: SerfMember, isDetailed: boolean): string[] {
  const row = [member.name, formatAddress(member), member.status, tagsText(member.tags)]
  const protocol = `protocol ${member.delegateCur} (reads ${member.delegateMin} to ${member.delegateMax})`
  return isDetailed ? [...row, protocol] : row
}

/**
 * Formats tags as `a=1,b=2`, sorted. Sorting can't break scripts that were written for HashiCorp's
 * Serf, because Serf prints the tags in random order.
 */
function tagsText(tags: Readonly<Record<string, string>>): string {
  return Object.entries(tags)
    .map(([key, value]) => `${key}=${value}`)
    .sort()
    .join(',')
}

const STATUS_COLUMN = 2
/** The ANSI codes for green, yellow, faint and red. */
const COLORS: Readonly<Record<string, number>> = { alive: 32, leaving: 33, left: 2, failed: 31 }

function colorStatusCell(cell: string, column: number): string {
  const color = column === STATUS_COLUMN ? COLORS[cell.trim()] : undefined
  return color === undefined ? cell : `\u001b[${color}m${cell}\u001b[0m`
}

/** Converts the members to Serf's JSON format, which uses null instead of an empty list. */
export function toMembersJson(members: readonly SerfMember[]): object {
  return { members: members.length === 0 ? null : [...members].sort(byName).map(toPrintableMemberJson) }
}

/** Converts a member to Serf's JSON format, without control characters in its name. */
export function toPrintableMemberJson(member: SerfMember): object {
  return { ...toMemberJson(member), name: printable(member.name) }
}

function byName(a: SerfMember, b: SerfMember): number {
  return a.name < b.name ? -1 : 1
}

/** Converts a member to Serf's JSON format, with the keys in the same order as in Serf. */
function toMemberJson(member: SerfMember) {
  const { name, port, status } = member
  const protocol = { max: member.delegateMax, min: member.delegateMin, version: member.delegateCur }
  return { name, addr: formatAddress(member), port, tags: sortedRecord(member.tags), status, protocol }
}

/** A change to a member, which `muster members --watch` prints as one line. */
export interface WatchedChange {
  readonly change: 'joined' | 'updated' | 'gone' | SerfMember['status']
  readonly member: SerfMember
}

/** Finds members that are new or gone, or whose status, address or tags have changed. */
export function diffMembers(before: readonly SerfMember[], after: readonly SerfMember[]) {
  const previous = new Map(before.map(member => [member.name, member]))
  const names = new Set(after.map(({ name }) => name))
  const changes: WatchedChange[] = []
  for (const member of after) {
    const old = previous.get(member.name)
    if (old === undefined) changes.push({ change: 'joined', member })
    else if (old.status !== member.status) changes.push({ change: member.status, member })
    else if (formatAddressAndTags(old) !== formatAddressAndTags(member))
      changes.push({ change: 'updated', member })
  }
  for (const member of before) if (!names.has(member.name)) changes.push({ change: 'gone', member })
  return changes
}

function formatAddressAndTags(member: SerfMember): string {
  return `${formatAddress(member)}  ${tagsText(withoutInternalTags(member.tags))}`
}

/** Formats a change: `2026-11-21T09:34:47Z  n2  failed  10.0.0.2:7946  role=db`. */
export function formatMemberChange({ change, member }: WatchedChange, wallMs: number): string {
  const time = `${new Date(wallMs).toISOString().slice(0, 19)}Z`
  return printable(`${time}  ${member.name}  ${change}  ${formatAddressAndTags(member)}`).trimEnd()
}
