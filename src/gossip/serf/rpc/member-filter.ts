import type { SerfMember } from '../member.ts'
import { tagValue } from '../tags.ts'
import { LinearRegex } from '../core/linear-regex.ts'
import type { RequestBody } from './requests.ts'

/**
 * Returns the members whose name, status and tags match the regular expressions.
 * @throws ExpressionRefusedError
 */
export function filterMembers(
  members: readonly SerfMember[],
  { name, status, tags }: RequestBody<'members-filtered'>,
): SerfMember[] {
  const nameRegex = name === '' ? undefined : compileAnchored(name)
  const statusRegex = status === '' ? undefined : compileAnchored(status)
  const tagRegexes = Object.entries(tags).map(([key, expression]) => ({
    key,
    regex: compileAnchored(expression),
  }))
  return members.filter(
    member =>
      (nameRegex?.test(member.name) ?? true) &&
      (statusRegex?.test(member.status) ?? true) &&
      tagRegexes.every(({ key, regex }) => regex.test(tagValue(member.tags, key))),
  )
}

/**
 * RE2's flag for case-insensitive matching. If an expression starts with this flag, `compileAnchored`
 * keeps the flag in front and inserts the `^` anchor after it.
 */
const IGNORE_CASE = '(?i)'

/**
 * Compiles an expression with `^` and `$` added around it. As in Serf, no parentheses are added, so
 * `a|b` becomes `^a|b$` and matches "ax".
 */
function compileAnchored(expression: string): LinearRegex {
  const flags = expression.startsWith(IGNORE_CASE) ? IGNORE_CASE : ''
  return new LinearRegex(`${flags}^${expression.slice(flags.length)}$`)
}
