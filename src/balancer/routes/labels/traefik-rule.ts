import { coversPath, EXCEPTIONS_MAX } from '../route-group.ts'

/** The conditions of a Traefik rule that a route can check. An undefined field matches any request. */
export interface RuleMatch {
  readonly host?: string
  readonly path?: string
  /** The paths that the rule excludes. */
  readonly except?: readonly string[]
}

/** Thrown if a Traefik rule is invalid, or has a condition that Muster's routes can't express. */
export class RuleError extends Error {}

const TOKEN = /\s*(\|\||&&|[!(),]|`[^`]*`|"[^"]*"|[A-Za-z]+)\s*/y
const MATCHES_MAX = 100
const RULE_CHARS_MAX = 4096
/**
 * Matches the start of a `HostRegexp` for all subdomains: `{name:.+}.example.org` in Traefik 2, and
 * `^.+\.example\.org$` in Traefik 3.
 */
const ANY_SUBDOMAIN = /^(?:\{[\w-]+:\.[+*]\}|\^?\.[+*])(?=\.|\\\.)/

/**
 * Parses a Traefik rule, such as ``Host(`a.org`) && PathPrefix(`/api`)``.
 * @returns the rule's alternatives. A request matches the rule if it matches any of them.
 * @throws RuleError if the rule is invalid or unsupported
 */
export function parseTraefikRule(rule: string): RuleMatch[] {
  if (rule.length > RULE_CHARS_MAX) throw new RuleError('is too long')
  const tokens = tokenize(rule)
  const matches = parseOr(tokens)
  if (tokens.length > 0) throw new RuleError(`cannot be parsed at ${tokens[0]}`)
  return matches.map(dropIrrelevantExceptions)
}

/**
 * Extracts the domains from a rule that `parseTraefikRule` can't parse. Domains that are negated with `!` are
 * skipped.
 */
export function extractRuleHosts(rule: string): string[] {
  const lists = rule
    .slice(0, RULE_CHARS_MAX)
    .matchAll(/(?<![!\w])Host(?:Header|SNI)?(?:\(([^)]*)|:([^;]*))/gi)
  return [...lists].flatMap(
    ([, list, ofVersion1]) => (list ?? ofVersion1 ?? '').toLowerCase().match(/[\w-][\w.-]*/g) ?? [],
  )
}

function dropIrrelevantExceptions({ except = [], ...match }: RuleMatch): RuleMatch {
  const { path = '' } = match
  if (except.some(other => coversPath(other, path))) throw new RuleError('does not match any path')
  const needed = except.filter(other => coversPath(path, other))
  if (needed.length > EXCEPTIONS_MAX) throw new RuleError(`excludes more than ${EXCEPTIONS_MAX} paths`)
  return needed.length === 0 ? match : { ...match, except: needed }
}

function tokenize(rule: string): string[] {
  const tokens: string[] = []
  TOKEN.lastIndex = 0
  while (TOKEN.lastIndex < rule.length) {
    const at = TOKEN.lastIndex
    const token = TOKEN.exec(rule)?.[1]
    if (token === undefined) throw new RuleError(`cannot be parsed at ${rule.slice(at, at + 20)}`)
    tokens.push(token)
  }
  return tokens
}

function parseOr(tokens: string[]): RuleMatch[] {
  const matches = parseAnd(tokens)
  while (tokens[0] === '||') {
    tokens.shift()
    matches.push(...parseAnd(tokens))
  }
  return matches
}

function parseAnd(tokens: string[]): RuleMatch[] {
  let matches = parseTerm(tokens)
  while (tokens[0] === '&&') {
    tokens.shift()
    const others = parseTerm(tokens)
    if (matches.length * others.length > MATCHES_MAX) throw new RuleError('has too many combinations')
    matches = matches.flatMap(match => others.map(other => intersectMatches(match, other)))
  }
  return matches
}

function intersectMatches(match: RuleMatch, other: RuleMatch): RuleMatch {
  if ((match.host && other.host) || (match.path && other.path))
    throw new RuleError('combines two hosts or two paths with "&&"')
  return { ...match, ...other, except: [...(match.except ?? []), ...(other.except ?? [])] }
}

function parseTerm(tokens: string[]): RuleMatch[] {
  const name = tokens.shift()
  if (name === '!') {
    const matches = parseTerm(tokens)
    if (matches.some(({ host, path, except }) => host ?? except ?? !path))
      throw new RuleError('can use "!" only before Path and PathPrefix')
    return [{ except: matches.flatMap(({ path }) => path ?? []) }]
  }
  if (name === '(') {
    const matches = parseOr(tokens)
    if (tokens.shift() !== ')') throw new RuleError('is missing a )')
    return matches
  }
  if (name === undefined || !/^[a-z]/i.test(name))
    throw new RuleError(`has an unexpected ${name ?? 'end'}`)
  const values = parseArguments(tokens)
  switch (name.toLowerCase()) {
    case 'host':
    case 'hostheader':
      return values.map(host => ({ host: host.toLowerCase() }))
    case 'hostregexp':
      return values.map(host => ({ host: hostRegexpToWildcard(host) }))
    case 'path':
    case 'pathprefix':
      if (values.some(path => /[{}*$]/.test(path)))
        throw new RuleError('uses a regular expression for the path')
      if (name.toLowerCase() === 'path') return values.map(path => ({ path: `${path}$` }))
      return values.map(path => (path === '/' ? {} : { path: `${path}*` }))
    default:
      throw new RuleError(
        `uses ${name}(), but only Host, HostRegexp for all subdomains, Path and PathPrefix are supported`,
      )
  }
}

function parseArguments(tokens: string[]): string[] {
  const values: string[] = []
  let separator = tokens.shift()
  if (separator !== '(') throw new RuleError('is missing a (')
  do {
    const value = tokens.shift() ?? ''
    if (!/^[`"]/.test(value)) throw new RuleError('has a value that is not enclosed in backticks')
    values.push(value.slice(1, -1))
    separator = tokens.shift()
  } while (separator === ',')
  if (separator !== ')') throw new RuleError('is missing a )')
  return values
}

function hostRegexpToWildcard(expression: string): string {
  const domain = expression.replace(ANY_SUBDOMAIN, '').replace(/\$$/, '').replaceAll('\\.', '.')
  if (domain === expression || !/^(?:\.[\w-]+)+$/.test(domain))
    throw new RuleError(
      'contains an unsupported regular expression; use muster.host=*.example.org to match all subdomains',
    )
  return `*${domain.toLowerCase()}`
}
