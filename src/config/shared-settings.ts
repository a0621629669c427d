/**
 * The settings that balancers should have alike: which ones a new balancer copies, and in which ones two balancers differ.
 * Root of another balancer must not get a command run on this host, nor a file read or written. So only what the table
 * below knows as harmless is copied.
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
  /** Such as `balancer.failover.hook`. */
  readonly path: string
  readonly value: unknown
  readonly why: NotCopied
  /** Without it, this balancer would treat visitors otherwise than the other one. */
  readonly isNeeded: boolean
}

/** The checked settings of one balancer. */
export interface SharedSettings {
  /** The sections of `muster.yaml`, as the user has written them. */
  readonly written: Readonly<Record<string, unknown>>
  /** The same with defaults. */
  readonly parsed: Settings & { readonly balancer: NonNullable<Settings['balancer']> }
  readonly templateDigest: string | undefined
}

interface Rule {
  /** Undefined: the setting is always copied. */
  readonly why?: NotCopied
  readonly isNeeded?: true
  /** Tells whether a written value is copied in spite of `why`. */
  readonly isHarmless?: (value: unknown) => boolean
  /** Returns the part of a parsed value that balancers should have alike. Default: all of it. */
  readonly comparable?: (value: unknown) => unknown
}

const nothing = () => undefined
const listOf = (value: unknown) => [value ?? []].flat().map(String)
const oneOf =
  (...harmless: unknown[]) =>
  (value: unknown) =>
    harmless.includes(value)

/** A port on all addresses, or on loopback. A `bind` can also name a unix socket, and files. */
const ANY_HOSTS_BIND =
  /^(?:\*|0\.0\.0\.0|\[::\]|127\.0\.0\.1|localhost)?:\d+(?: (?:v4v6|v6only|accept-proxy|defer-accept|tfo))*$/
const HARMLESS_KEYWORD =
  /^(?:acl|http-(?:after-)?(?:request|response)|redirect|timeout|maxconn|compression|capture|(?:no )?option|stats (?:auth|refresh|realm)) /
/** Words that run or read something, and characters that could hide such a word. */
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

/** `*` is the name of a frontend or a pool. A test checks that each setting has a row. */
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
  ...copied('balancer.pools.*', 'slow_start min_servers outliers timeouts max_connections max_queue'),
  ...copied('balancer.pools.*', 'slots from.ring server_tls.verify'),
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

/** Returns what a balancer tells the others. @param inForce the section `balancer`, which a rollback may have replaced */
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

/** Checks the answer of a balancer. @returns undefined if it is invalid, as that of another version may be */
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

/** Returns the paths of the settings in which two balancers differ. A default counts like a written value. */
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

/** Returns the row for a setting. Undefined for a map whose settings have rows of their own. */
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
