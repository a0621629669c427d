/**
 * Converts the agent's configuration to that of the `haproxy` module, and validates it before the agent
 * starts.
 */
import { CertificateFiles } from '../../balancer/acme/index.ts'
import { type Deps, formatAddress } from '../../base/tools/index.ts'
import type { BalancerConfig } from '../../balancer/haproxy/index.ts'
import { listAcmeDomains } from '../certificates/start-certificates.ts'
import type { AgentConfig, CompleteBalancerSettings } from '../../config/index.ts'

/** The load balancer's settings, together with the contents of the user's HAProxy template. */
export interface SettingsWithTemplate {
  readonly settings: CompleteBalancerSettings
  /** The contents of the template. If undefined, they are read from the template file. */
  readonly template?: string | undefined
}

/**
 * Reads the user's template file and adds its contents to the settings. Does nothing if the contents
 * are already present or the template is built in.
 * @throws TemplateError
 */
export async function loadTemplateText(given: SettingsWithTemplate): Promise<SettingsWithTemplate> {
  const { settings, template } = given
  if (template !== undefined || isBuiltInTemplate(settings.template)) return given
  const { readTemplate } = await import('../../balancer/haproxy/index.ts')
  return { settings, template: await readTemplate(settings.template) }
}

function isBuiltInTemplate(template: string): template is 'slots' | 'named' {
  return template === 'slots' || template === 'named'
}

/**
 * Converts the agent's settings to the configuration of the `haproxy` module.
 * @param ip This node's IP address.
 */
export function toBalancerConfig(
  {
    run_dir,
    state_dir,
    node,
    dashboard,
  }: Pick<AgentConfig, 'run_dir' | 'state_dir' | 'node' | 'dashboard'>,
  { settings, template: templateText }: SettingsWithTemplate,
  ip: string,
): BalancerConfig {
  const { template: nameOrPath, config: configPath } = settings
  const files = new CertificateFiles(state_dir)
  return {
    ...settings,
    acme: { placeholder: files.placeholder, list: files.list, accountMap: files.accountMap },
    template: isBuiltInTemplate(nameOrPath) ? nameOrPath : { path: nameOrPath, source: templateText },
    sharesAddress: settings.address.length > 0 || settings.failover.hook !== null,
    dashboardHost: dashboard.host,
    configPath,
    runDir: run_dir,
    node: { name: node.name, ip },
  }
}

/**
 * Writes the initial certificate files for `tls.hosts`, because HAProxy rejects a configuration that
 * refers to missing files.
 */
export async function writePlaceholderCertificate(
  { state_dir }: AgentConfig,
  settings: CompleteBalancerSettings,
  log: Deps['log'],
): Promise<void> {
  if (listAcmeDomains(settings).length > 0)
    await new CertificateFiles(state_dir).createInitialFiles(log)
}

/**
 * Verifies that the load balancer can start, by checking its template, its listen addresses and
 * HAProxy. Runs before any service is started, and writes the placeholder certificate files that
 * HAProxy needs for the check.
 * @throws any error of `assertStartable`. The message of a `BindError` begins with the name of the
 *   setting that contains the address.
 */
export async function assertBalancerCanStart(
  config: AgentConfig,
  deps: Omit<Deps, 'random'>,
): Promise<void> {
  const { balancer: settings, cluster } = config
  if (settings === undefined) return
  const { assertStartable, BindError } = await import('../../balancer/haproxy/index.ts')
  await writePlaceholderCertificate(config, settings, deps.log)
  try {
    await assertStartable(toBalancerConfig(config, { settings }, cluster.bind.ip), deps)
  } catch (cause) {
    if (!(cause instanceof BindError)) throw cause
    const setting = findSettingForAddress(cause.address, settings)
    throw new BindError(`${setting}: ${cause.message}`, cause.address, { cause })
  }
}

function findSettingForAddress(
  address: string,
  { frontends, stats, template }: CompleteBalancerSettings,
): string {
  // A `bind` value may have parameters after the address, separated by spaces.
  const contains = (binds: readonly string[] = []) => binds.some(bind => bind.split(' ')[0] === address)
  for (const [name, { bind, tls }] of Object.entries(frontends)) {
    if (contains(bind)) return `balancer.frontends.${name}.bind`
    if (contains(tls?.bind)) return `balancer.frontends.${name}.tls.bind`
  }
  if (stats !== false && formatAddress(stats) === address) return 'balancer.stats'
  return `balancer.template (${template})` // no setting has the address, so it must come from the template
}
