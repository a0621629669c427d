/**
 * Finds the settings that the user has set but that their custom HAProxy template ignores.
 *
 * The template is rendered with different values for each setting, and the setting is unused if the
 * output never changes. Trying only the default value wouldn't be enough, because the user may have set
 * the default explicitly, such as `balance: leastconn`, while the template says `balance roundrobin`.
 *
 * A setting is reported only if the same values do change the output of the built-in template. This
 * excludes settings that aren't meant for HAProxy, such as `min_servers`.
 */
import { poolOf } from '../pool/index.ts'
import { serversToLimit } from './apply/connection-limits.ts'
import type { BalancerConfig } from './config/config.ts'
import type { FrontendSettings, PoolSettings } from './config/schema.ts'
import { BUILT_IN_TEMPLATES } from './file/built-in-templates.ts'
import { parseStructure } from './file/config-structure.ts'
import { compileTemplate, exampleData, type Render } from './file/template.ts'

/** The path of a setting below `balancer`, such as `['pools', 'web', 'sticky']`. */
type Path = readonly string[]

/**
 * The maximum number of unused settings to report. It keeps the warning readable, and limits the search
 * time for a configuration with many pools.
 */
const REPORTED_MAX = 10

/**
 * Returns up to `REPORTED_MAX` of the settings in `config.writtenSettings` that the user's template
 * ignores.
 * @param render The user's template.
 * @returns Names such as `balancer.pools.web.sticky`.
 */
export async function findUnusedSettings(config: BalancerConfig, render: Render): Promise<string[]> {
  const file = render(exampleData(config))
  const userTemplateUses = createSettingUsageTest(render, config)
  let builtInTemplateUses: SettingUsageTest | undefined
  const unused: string[] = []
  for (const path of config.writtenSettings ?? []) {
    if (unused.length === REPORTED_MAX) break
    // Render only the setting's own pool first. That decides most cases, and keeps the cost linear in
    // the number of pools.
    const pool = path[0] === 'pools' ? path[1] : undefined
    if (userTemplateUses(path, pool) || takesEffectThroughAgent(path, config, file)) continue
    builtInTemplateUses ??= createSettingUsageTest(
      await compileTemplate(BUILT_IN_TEMPLATES.slots, 'slots', config, true),
      config,
    )
    if (builtInTemplateUses(path, pool) && !userTemplateUses(path))
      unused.push(['balancer', ...path].join('.'))
  }
  return unused
}

/**
 * Returns true if changing the value of the setting at `path` changes a template's output.
 * @param onlyPool If given, only this pool is rendered.
 */
type SettingUsageTest = (path: Path, onlyPool?: string) => boolean

function createSettingUsageTest(render: Render, fullConfig: BalancerConfig): SettingUsageTest {
  const outputs = new Map<string | undefined, string | undefined>()
  return (path, onlyPool) => {
    const pools = Object.entries(fullConfig.pools).filter(([name]) => name === (onlyPool ?? name))
    const config = { ...fullConfig, pools: Object.fromEntries(pools) }
    const before = outputs.get(onlyPool) ?? tryRenderExample(config, render)
    outputs.set(onlyPool, before)
    return createConfigVariants(config, path).some(
      variant => (tryRenderExample(variant, render) ?? before) !== before,
    )
  }
}

/**
 * Renders the template with example data, or returns undefined if rendering fails. Failures are
 * expected, because the caller tries out different values for a setting, and some may be invalid.
 */
function tryRenderExample(config: BalancerConfig, render: Render): string | undefined {
  try {
    return render(exampleData(config, pool => pool.slots))
  } catch {
    return undefined
  }
}

/** Returns copies of the configuration in which the setting at `path` has different values. */
function createConfigVariants(config: BalancerConfig, path: Path): BalancerConfig[] {
  const variants = varyValueAtPath(config, path) as BalancerConfig[]
  if (path[0] !== 'pools' || path[2] !== 'domains') return variants
  // The schema has already expanded `domains` into routes, certificates and a frontend's default pool,
  // so add a variant without those as well.
  const frontends = Object.entries(config.frontends).map(([name, frontend]) => {
    const pool = config.pools[path[1] ?? '']?.domains?.includes('*') ? null : frontend.pool
    const without: FrontendSettings = { ...frontend, pool, routes: [], tls: null }
    return [name, without] as const
  })
  return [...variants, { ...config, frontends: Object.fromEntries(frontends) }]
}

function varyValueAtPath(value: unknown, [key, ...rest]: Path): unknown[] {
  if (key === undefined) return listTrialValues(value)
  if (typeof value !== 'object' || value === null) return []
  const inner = (value as Record<string, unknown>)[key]
  return varyValueAtPath(inner, rest).map(other => ({ ...value, [key]: other }))
}

/**
 * Returns trial replacements for a setting's value. They include the value that usually means "off",
 * because a template may only test whether the setting is on.
 */
function listTrialValues(value: unknown): unknown[] {
  if (typeof value === 'boolean') return [!value]
  if (typeof value === 'number') return [value + 1, 0]
  if (typeof value === 'string') return [`${value}x`, null]
  if (Array.isArray(value)) return [[]]
  if (typeof value !== 'object' || value === null) return []
  return [null, ...Object.keys(value).flatMap(key => varyValueAtPath(value, [key]))]
}

/**
 * Returns true if a setting takes effect through the agent even though the template doesn't read it.
 * This applies to the few settings that both the built-in template and the agent use.
 * @param file The output of the user's template.
 */
function takesEffectThroughAgent(path: Path, config: BalancerConfig, file: string): boolean {
  const [section, name = '', ...keys] = path
  const setting = keys.join('.')
  // The agent orders the certificates for these domains.
  if (section === 'frontends') return setting === 'tls.hosts'
  const pool = section === 'pools' ? config.pools[name] : undefined
  if (pool === undefined) return false
  if (setting === 'port' || setting === 'mode' || setting === 'outliers') return true
  if (setting === 'check.timeout') return pool.mode === 'http' && pool.outliers
  if (setting === 'max_connections') {
    const limited = serversToLimit(parseStructure(file), config.pools)
    return pool.mode === 'http' && limited.some(server => poolOf(server) === name)
  }
  const word = findEquivalentCheckText(setting, pool)
  const lines = file
    .split('\n')
    .filter(line => /^\s*(?:option|http-check|(?:default-)?server)\s/.test(line))
  return word !== undefined && lines.some(line => line.includes(word))
}

/**
 * Returns the text to look for in HAProxy's configuration, in order to tell whether the template
 * hard-codes the same health check that a setting describes. In that case the setting is useful even
 * though the template ignores it, because it makes the agent's own probes match HAProxy's health
 * checks. For example, `muster import` writes `check.http` for this purpose.
 * @returns undefined if the setting doesn't affect the agent's probes.
 */
function findEquivalentCheckText(setting: string, { check }: PoolSettings): string | undefined {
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
