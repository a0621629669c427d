import { joinNames } from '../../../base/tools/index.ts'
import { type Section, sectionName, type ServerLine, type ConfigStructure } from './config-structure.ts'
import { isOldWorkersSection } from './old-workers.ts'

/**
 * Describes the differences between two configurations that need a reload. An empty result means that
 * runtime commands can make the whole change.
 */
export function listStructuralDifferences(running: ConfigStructure, wanted: ConfigStructure): string[] {
  if (running === wanted) return []
  // The sections for old workers repeat a frontend's routes, so only name them if nothing else differs.
  const isOriginal = ({ title }: Section) => !isOldWorkersSection(sectionName(title))
  const reasons = listSectionDifferences(running.filter(isOriginal), wanted.filter(isOriginal))
  return reasons.length > 0 ? reasons : listSectionDifferences(running, wanted)
}

function listSectionDifferences(running: ConfigStructure, wanted: ConfigStructure): string[] {
  const before = new Map(running.map(section => [section.title, section]))
  const after = new Map(wanted.map(section => [section.title, section]))
  const reasons: string[] = []
  for (const title of before.keys()) if (!after.has(title)) reasons.push(`${title}: removed`)
  const hasSameSections = before.size === after.size && reasons.length === 0
  if (hasSameSections && [...before.keys()].join('\n') !== [...after.keys()].join('\n'))
    // Order matters, because `defaults` applies to the sections below it.
    reasons.push('order of sections changed')
  for (const [title, now] of after) {
    const old = before.get(title)
    if (old === undefined) reasons.push(`${title}: new`)
    else if (old !== now)
      reasons.push(...listLineDifferences(title, old, now), ...listServerDifferences(title, old, now))
  }
  return reasons
}

function listLineDifferences(title: string, old: Section, now: Section): string[] {
  // A runtime command can change the dynamic cookie key, but can't add or remove it.
  const haveKeys = old.cookieKey !== undefined && now.cookieKey !== undefined
  const before = haveKeys ? withoutCookieKeyValue(old) : old.lines
  const after = haveKeys ? withoutCookieKeyValue(now) : now.lines
  if (before.join('\n') === after.join('\n')) return []
  const names = describeChangedLines(
    before.filter(line => !after.includes(line)),
    after.filter(line => !before.includes(line)),
  )
  return [`${title}: ${names.slice(0, 5).join(', ') || 'order of lines'} changed`]
}

function withoutCookieKeyValue({ lines, cookieKey }: Section): string[] {
  return lines.map(line => (line === `dynamic-cookie-key ${cookieKey}` ? 'dynamic-cookie-key' : line))
}

function listServerDifferences(title: string, old: Section, now: Section): string[] {
  const isSame = (line: ServerLine, i: number) =>
    old.servers[i]?.name === line.name && !needsReload(old.servers[i], line)
  if (old.servers.length === now.servers.length && now.servers.every(isSame)) return []
  const before = new Map(old.servers.map(line => [line.name, line]))
  const names = new Set(now.servers.map(line => line.name))
  const added = now.servers.filter(line => !before.has(line.name))
  const removed = old.servers.filter(line => !names.has(line.name))
  const reasons: string[] = []
  if (added.length > 0) reasons.push(`${title}: ${describeServers(added)} added`)
  if (removed.length > 0) reasons.push(`${title}: ${describeServers(removed)} removed`)
  const changed = now.servers.find(line => {
    const other = before.get(line.name)
    return other !== undefined && needsReload(other, line)
  })
  if (changed !== undefined) reasons.push(`${title}: settings of server ${changed.name} changed`)
  const hasSameServers = added.length + removed.length === 0
  if (hasSameServers && now.servers.some((line, i) => line.name !== old.servers[i]?.name))
    reasons.push(`${title}: order of servers changed`) // some `balance` algorithms depend on the order
  return reasons
}

/** Returns `server a`, or `servers a, b, c, d and 7 more` for a long list. */
function describeServers(lines: readonly ServerLine[]): string {
  return `${lines.length === 1 ? 'server' : 'servers'} ${joinNames(lines.map(line => line.name))}`
}

/**
 * Returns true if two versions of a server line differ in a way that needs a reload. Runtime commands
 * can change an IP address or a `maxconn`, but can't add or remove one.
 */
function needsReload(a: ServerLine, b: ServerLine): boolean {
  const isSet = (value: string | number | undefined) => value !== undefined
  return a.rest !== b.rest || isSet(a.ip) !== isSet(b.ip) || isSet(a.maxconn) !== isSet(b.maxconn)
}

/** Lines with these keywords can have many settings: `default-server fall 3 rise 2`. */
const SETTING_LISTS = new Set(['default-server', 'stick-table'])

/**
 * Describes the changed lines briefly, for example as `timeout server` or `default-server fall 3 → 2`.
 */
function describeChangedLines(removed: readonly string[], added: readonly string[]): string[] {
  const unmatched = [...removed]
  const names = added.map(line => {
    const isList = SETTING_LISTS.has(keywordOf(line))
    const before = isList
      ? unmatched.find(other => firstTwoWords(other) === firstTwoWords(line))
      : undefined
    if (before === undefined) return describeLine(line)
    unmatched.splice(unmatched.indexOf(before), 1)
    return describeLineChange(before, line)
  })
  return [...new Set([...names, ...unmatched.map(describeLine)])]
}

/**
 * Returns a short name for a line, such as `timeout server`, or just `default-server` for a line with
 * several settings.
 */
function describeLine(line: string): string {
  const hasSeveralSettings = SETTING_LISTS.has(keywordOf(line)) && splitLine(line).length > 3
  return hasSeveralSettings ? keywordOf(line) : firstTwoWords(line)
}

/**
 * Describes how a line changed. The result looks like `default-server fall 3 → 2` if only values
 * changed, and is just the keyword otherwise.
 */
function describeLineChange(before: string, after: string): string {
  const old = splitLine(before)
  const now = splitLine(after)
  const positions = now.flatMap((word, i) => (word === old[i] ? [] : [i])) // the indexes of the changed words
  // A changed word is taken to be a value if the words on both sides of it are unchanged.
  const areValues = positions.every(
    i => i > 1 && now[i - 1] === old[i - 1] && now[i + 1] === old[i + 1],
  )
  if (old.length !== now.length || positions.length === 0 || !areValues) return keywordOf(after)
  return [keywordOf(after), ...positions.map(i => `${now[i - 1]} ${old[i]} → ${now[i]}`)].join(' ')
}

function keywordOf(line: string): string {
  return splitLine(line)[0] ?? ''
}

function firstTwoWords(line: string): string {
  return splitLine(line).slice(0, 2).join(' ')
}

/** Splits a line into words, without the text that `parseStructure` adds after ` # `. */
function splitLine(line: string): string[] {
  return (line.split(' # ', 1)[0] ?? '').split(' ')
}
