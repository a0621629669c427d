/**
 * Finds the settings that the user has written and that their own template ignores.
 *
 * The template itself gives the answer: it is rendered with other values for the setting, and the setting
 * is unused if the output never changes. Comparing with the default would not be enough, because it would
 * miss `balance: leastconn` beside a template that says `balance roundrobin`.
 *
 * A setting is reported only if the same values do change the output of the built-in template. This leaves
 * out the settings that are not meant for HAProxy, such as `min_servers`.
 */
import { poolOf } from '../pool/index.ts'
import { serversToLimit } from './apply/connection-limits.ts'
import type { BalancerConfig } from './config/config.ts'
import type { FrontendSettings, PoolSettings } from './config/schema.ts'
import { BUILT_IN_TEMPLATES } from './file/built-in-templates.ts'
import { parseStructure } from './file/config-structure.ts'
import { compileTemplate, exampleData, type Render } from './file/template.ts'

/** The keys of a setting below `balancer`, such as `['pools', 'web', 'sticky']`. */
type Path = readonly string[]

/** Keeps the warning readable, and bounds the time for a configuration with many pools. */
const REPORTED_MAX = 10

/**
 * Returns the first unused settings among `config.writtenSettings`.
 * @param render the user's template
 * @returns names such as `balancer.pools.web.sticky`
 */
export async function findUnusedSettings(config: BalancerConfig, render: Render): Promise<string[]> {
  const file = render(exampleData(config))
  const ownReads = readTest(render, config)
  let builtInReads: ReadTest | undefined
  const unused: string[] = []
  for (const path of config.writtenSettings ?? []) {
    if (unused.length === REPORTED_MAX) break
    // Rendering only the setting's pool settles most cases, and keeps the cost linear in the number of pools.
    const pool = path[0] === 'pools' ? path[1] : undefined
    if (ownReads(path, pool) || worksThroughAgent(path, config, file)) continue
    builtInReads ??= readTest(
      await compileTemplate(BUILT_IN_TEMPLATES.slots, 'slots', config, true),
      config,
    )
    if (builtInReads(path, pool) && !ownReads(path)) unused.push(['balancer', ...path].join('.'))
  }
  return unused
}

/** Tells whether another value of a setting changes a template's output. @param onlyPool leaves out the other pools */
type ReadTest = (path: Path, onlyPool?: string) => boolean

function readTest(render: Render, whole: BalancerConfig): ReadTest {
  const outputs = new Map<string | undefined, string | undefined>()
  return (path, onlyPool) => {
    const pools = Object.entries(whole.pools).filter(([name]) => name === (onlyPool ?? name))
    const config = { ...whole, pools: Object.fromEntries(pools) }
    const before = outputs.get(onlyPool) ?? renderSample(config, render)
    outputs.set(onlyPool, before)
    return variantsOf(config, path).some(
      variant => (renderSample(variant, render) ?? before) !== before,
    )
  }
}

/** Returns undefined if the configuration cannot be rendered, because made-up values can be invalid. */
function renderSample(config: BalancerConfig, render: Render): string | undefined {
  try {
    return render(exampleData(config, pool => pool.slots))
  } catch {
    return undefined
  }
}

/** Returns copies of the configuration that have other values for one setting. */
function variantsOf(config: BalancerConfig, path: Path): BalancerConfig[] {
  const variants = otherValuesAt(config, path) as BalancerConfig[]
  if (path[0] !== 'pools' || path[2] !== 'domains') return variants
  // The schema has already turned the domains into routes, certificates and the default pool of a frontend.
  const frontends = Object.entries(config.frontends).map(([name, frontend]) => {
    const pool = config.pools[path[1] ?? '']?.domains?.includes('*') ? null : frontend.pool
    const without: FrontendSettings = { ...frontend, pool, routes: [], tls: null }
    return [name, without] as const
  })
  return [...variants, { ...config, frontends: Object.fromEntries(frontends) }]
}

function otherValuesAt(value: unknown, [key, ...rest]: Path): unknown[] {
  if (key === undefined) return otherValues(value)
  if (typeof value !== 'object' || value === null) return []
  const inner = (value as Record<string, unknown>)[key]
  return otherValuesAt(inner, rest).map(other => ({ ...value, [key]: other }))
}

/** Returns a different value, and the value that usually means "off", because a template may only test for that. */
function otherValues(value: unknown): unknown[] {
  if (typeof value === 'boolean') return [!value]
  if (typeof value === 'number') return [value + 1, 0]
  if (typeof value === 'string') return [`${value}x`, null]
  if (Array.isArray(value)) return [[]]
  if (typeof value !== 'object' || value === null) return []
  return [null, ...Object.keys(value).flatMap(key => otherValuesAt(value, [key]))]
}

/**
 * Tells whether a setting has its effect although the template does not read it. This concerns the few
 * settings that both the built-in template and the agent use.
 * @param file the output of the user's template
 */
function worksThroughAgent(path: Path, config: BalancerConfig, file: string): boolean {
  const [section, name = '', ...keys] = path
  const setting = keys.join('.')
  if (section === 'frontends') return setting === 'tls.hosts' // the agent orders the certificates
  const pool = section === 'pools' ? config.pools[name] : undefined
  if (pool === undefined) return false
  if (setting === 'port' || setting === 'mode' || setting === 'outliers') return true
  if (setting === 'check.timeout') return pool.mode === 'http' && pool.outliers
  if (setting === 'max_connections') {
    const limited = serversToLimit(parseStructure(file), config.pools)
    return pool.mode === 'http' && limited.some(server => poolOf(server) === name)
  }
  const word = probeWordOf(setting, pool)
  const lines = file
    .split('\n')
    .filter(line => /^\s*(?:option|http-check|(?:default-)?server)\s/.test(line))
  return word !== undefined && lines.some(line => line.includes(word))
}

/**
 * The agent probes servers itself, and some settings tell it how. If the template has the same thing as
 * fixed text, such a setting keeps the two alike. For example, `muster import` writes `check.http` for that.
 * @returns the text that HAProxy's file then contains. Undefined for all other settings
 */
function probeWordOf(setting: string, { check }: PoolSettings): string | undefined {
  const words: Readonly<Record<string, string>> = {
    'check.http': `${check.http}`,
    'check.host': `${check.host}`,
    'check.port': `port ${check.port}`,
    'check.expect': 'http-check expect',
    protocol: ' h2',
    send_proxy: ' send-proxy',
    'server_tls.verify': ' ssl',
  }
  return words[setting]
}
