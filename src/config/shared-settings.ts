/**
 * Handles the settings that should be equal on all balancers: decides which settings a new balancer
 * copies, and finds the differences between two balancers.
 *
 * An attacker with root on another balancer must not be able to run commands on this host, or to read or
 * write its files. So a setting is copied only if the table `RULES` marks it as harmless.
 */
import { createHash } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import type { BalancerSettingsAnswer } from '../cluster/api/index.ts'
import { formatAddress } from '../base/tools/index.ts'
import type { CompleteBalancerSettings } from './complete.ts'
import type { AgentConfig } from './load.ts'
import { FileSchema, type Settings } from './schema.ts'
import { isRecord } from './settings.ts'
import { providers } from '../balancer/providers/schema.ts'

/**
 * Why a setting is not copied.
 * - `command`: this host would run it.
 * - `code`: lines for HAProxy, which can run programs and open files.
 * - `file`: it names a file of the other host.
 * - `host`: it is right only for the other host.
 */
export type NotCopied = 'command' | 'code' | 'file' | 'host'

export interface LeftOutSetting {
  /** The path of the setting, such as `balancer.failover.hook`. */
  readonly path: string
  readonly value: unknown
  readonly why: NotCopied
  /**
   * True if the setting affects visitors. Without it, the two balancers would treat them differently.
   */
  readonly isNeeded: boolean
}

/** The checked settings of one balancer. */
export interface SharedSettings {
  /** The sections of `muster.yaml`, as the user has written them. */
  readonly written: Readonly<Record<string, unknown>>
  /** The settings of `written`, parsed and completed with defaults. */
  readonly parsed: Settings & { readonly balancer: NonNullable<Settings['balancer']> }
  readonly templateDigest: string | undefined
}

interface Rule {
  /** Why the setting is not copied. Undefined: it is always copied. */
  readonly why?: NotCopied
  readonly isNeeded?: true
  /** Makes an exception to `why`: returns true if this value is safe to copy. */
  readonly isHarmless?: (value: unknown) => boolean
  /**
   * Returns the part of a parsed value that should be equal on all balancers. Default: the whole value.
   */
  readonly comparable?: (value: unknown) => unknown
}

const nothing = () => undefined
const listOf = (value: unknown) => [value ?? []].flat().map(String)
const oneOf =
  (...harmless: unknown[]) =>
  (value: unknown) =>
    harmless.includes(value)

/**
 * Matches a `bind` that is safe to copy to any host: a port on all addresses, or on loopback. Other
 * `bind` lines can name a unix socket or files.
 */
const ANY_HOSTS_BIND =
  /^(?:\*|0\.0\.0\.0|\[::\]|127\.0\.0\.1|localhost)?:\d+(?: (?:v4v6|v6only|accept-proxy|defer-accept|tfo))*$/
const HARMLESS_KEYWORD =
  /^(?:acl|http-(?:after-)?(?:request|response)|redirect|timeout|maxconn|compression|capture|(?:no )?option|stats (?:auth|refresh|realm)) /
/**
 * Matches HAProxy keywords that run code or read files, and characters that could hide such a keyword.
 */
const RISKY_WORDS = /lua\.|external|(?:[\s-]|error)file|spoe|use-service|-(?:map|acl)\b|\s-f|[$\\]/
/** HAProxy's fetches and converters that are safe to copy. Others, such as `map`, can read a file or a variable of the agent. */
const HARMLESS_FUNCTION = /^(?:(?:re[qs]\.)?(?:hdr|cook)\w*|path\w*|url_param|str|int|(?:set-)?var)\($/

const COPIED: Rule = {}
const UNKNOWN: Rule = { why: 'code', isNeeded: true }
const OF_HOST: Rule = { why: 'host', comparable: nothing }
const FILE: Rule = { why: 'file', isNeeded: true, comparable: value => listOf(value).length }
const LINES: Rule = { why: 'code', isNeeded: true, isHarmless: areHarmlessLines }
const BIND: Rule = {
  why: 'host',
  isNeeded: true,
  isHarmless: value => listOf(value).every(bind => ANY_HOSTS_BIND.test(bind)),
  comparable: value => listOf(value).filter(bind => /^(?:\*|0\.0\.0\.0|\[::\])?:/.test(bind)),
}

const copied = (prefix: string, keys: string) =>
  Object.fromEntries(keys.split(' ').map(key => [`${prefix}.${key}`, COPIED]))

/**
 * The rule for copying and comparing each setting. `*` matches the name of any frontend or pool. A test
 * checks that each setting has a rule.
 */
const RULES: Readonly<Record<string, Rule>> = {
  ...copied('balancer', 'max_connections trusted_proxies plain_pool watch drift'),
  ...copied('balancer', 'labels.hosts labels.pools old_workers.max old_workers.max_age'),
  'balancer.address': { comparable: value => listOf(value).sort() },
  ...copied('balancer.failover', 'router_id interval drain'),
  'balancer.failover.interface': OF_HOST,
  'balancer.failover.hook': { why: 'command', isNeeded: true },
  'balancer.template': {
    why: 'code',
    isNeeded: true,
    isHarmless: oneOf('slots', 'named'),
    comparable: value => oneOf('slots', 'named')(value) && value,
  },
  'balancer.data': { why: 'code', isNeeded: true }, // a template can put it anywhere
  'balancer.haproxy': { why: 'command', comparable: nothing },
  'balancer.config': OF_HOST,
  'balancer.stats': {
    ...OF_HOST,
    isHarmless: value => value === false || ANY_HOSTS_BIND.test(String(value)),
  },
  'balancer.access_log': { ...OF_HOST, isHarmless: oneOf(true, false, 'syslog') },
  'balancer.extra.global': LINES,
  'balancer.extra.defaults': LINES,
  'balancer.extra.stats': LINES,
  'balancer.extra.frontends.*': LINES,
  'balancer.extra.pools.*': LINES,

  ...copied('balancer.frontends.*', 'pool mode routes redirect_to_https accept_proxy'),
  ...copied('balancer.frontends.*.tls', 'hosts min_version'),
  'balancer.frontends.*.bind': BIND,
  'balancer.frontends.*.tls.bind': BIND,
  'balancer.frontends.*.tls.certificates': FILE,

  ...copied('balancer.pools.*', 'port mode protocol check sticky send_proxy retries hold'),
  ...copied('balancer.pools.*', 'slow_start min_servers outliers timeouts max_connections'),
  ...copied('balancer.pools.*', 'domains allow_servers slots reuse_unsafe from.ring server_tls.verify'),
  // `hash` takes an expression, which can read files and variables.
  'balancer.pools.*.balance': { ...UNKNOWN, isHarmless: value => !String(value).startsWith('hash') },
  'balancer.pools.*.from.file': FILE,
  'balancer.pools.*.from.loopback': { why: 'host', isHarmless: value => value === false },
  'balancer.pools.*.from.command': { why: 'command', isNeeded: true },
  // A list needs the way to its registry, which is in `providers` or in variables of the other host.
  ...Object.fromEntries(
    Object.keys(providers).map(name => [
      `balancer.pools.*.from.${name}`,
      { why: 'host', isNeeded: true },
    ]),
  ),
  'balancer.pools.*.error_page': FILE,
  'balancer.pools.*.server_tls.ca': { ...FILE, isHarmless: oneOf('@system-ca') },
  'balancer.pools.*.scale': { why: 'command' },

  ...copied('acme', 'directory email'),
  'acme.ca': FILE,
  'acme.dns_hook': { why: 'command', isNeeded: true },
  ...copied('dashboard', 'host name colour'),
  'dashboard.listen': OF_HOST,
  notify: { why: 'command', comparable: nothing }, // one message may be enough
}

const SECTIONS = ['balancer', 'acme', 'dashboard', 'notify'] as const

/**
 * Returns the settings that this balancer sends to other balancers, to copy or to compare.
 * @param inForce the section `balancer` that is in force. After a rollback, it differs from the files
 */
export function ownSharedSettings(
  { acme, dashboard, notify, origin }: AgentConfig,
  inForce: { readonly settings: CompleteBalancerSettings; readonly template?: string | undefined },
): BalancerSettingsAnswer {
  const written: { readonly acme?: object; readonly dashboard?: object } = origin.settings
  const { listen, ...page } = dashboard
  const { settings, template } = inForce
  return {
    sections: {
      balancer: settings.source,
      acme: written.acme && acme,
      dashboard: written.dashboard && { ...page, listen: listen && formatAddress(listen) },
      notify,
    },
    template: template && createHash('sha256').update(template).digest('hex'),
  }
}

/**
 * Parses the settings that another balancer has sent.
 * @returns undefined if they are invalid, for example because that balancer has another version
 */
export function readSharedSettings(answer: unknown): SharedSettings | undefined {
  if (!isRecord(answer) || !isRecord(answer['sections'])) return undefined
  const { sections, template } = answer
  const written = Object.fromEntries(SECTIONS.map(name => [name, sections[name]]))
  const { data } = FileSchema.safeParse(written)
  if (data?.balancer === undefined) return undefined
  const templateDigest = typeof template === 'string' ? template : undefined
  return { written, parsed: { ...data, balancer: data.balancer }, templateDigest }
}

/** Lists the written settings that another host must not copy. */
export function leftOutOf({ written }: SharedSettings): LeftOutSetting[] {
  const find = (value: unknown, path: string): LeftOutSetting[] => {
    const rule = ruleFor(path)
    if (value === undefined || value === null) return []
    if (rule === undefined && isRecord(value))
      return Object.entries(value).flatMap(([key, child]) => find(child, `${path}.${key}`))
    const { why, isNeeded = false, isHarmless } = rule ?? UNKNOWN
    return why === undefined || isHarmless?.(value) ? [] : [{ path, value, why, isNeeded }]
  }
  return SECTIONS.flatMap(name => find(written[name], name))
}

/**
 * Returns the paths of the settings in which two balancers differ. Compares the effective values,
 * defaults included.
 */
export function differingSettings(own: SharedSettings, other: SharedSettings): string[] {
  const compare = (a: unknown, b: unknown, path: string): string[] => {
    const { why, comparable = (value: unknown) => value } = ruleFor(path) ?? {}
    if (why !== undefined || !isRecord(a) || !isRecord(b))
      return isDeepStrictEqual(comparable(a), comparable(b)) ? [] : [path]
    const keys = [...new Set([...Object.keys(a), ...Object.keys(b)])]
    return keys.flatMap(key => compare(a[key], b[key], `${path}.${key}`))
  }
  const paths = SECTIONS.flatMap(name => compare(own.parsed[name], other.parsed[name], name))
  if (own.templateDigest !== other.templateDigest) paths.push('balancer.template')
  return [...new Set(paths)]
}

/** Returns the rule for a setting. Undefined for a section whose settings have their own rules. */
export function ruleFor(path: string): Rule | undefined {
  const pattern = path.replace(/^(balancer\.(?:extra\.)?(?:frontends|pools))\.[^.]+/, '$1.*')
  return Object.hasOwn(RULES, pattern) ? RULES[pattern] : undefined
}

function areHarmlessLines(value: unknown): boolean {
  return listOf(value)
    .flatMap(text => text.split(/[\r\n]+/))
    .map(line => line.trim())
    .filter(line => line !== '' && !line.startsWith('#'))
    .map(line => line.replaceAll(/["']/g, '')) // HAProxy removes quotes, also inside a word
    .every(
      line =>
        HARMLESS_KEYWORD.test(line) &&
        !RISKY_WORDS.test(line) &&
        (line.match(/[\w.-]*\(/g) ?? []).every(name => HARMLESS_FUNCTION.test(name)),
    )
}
