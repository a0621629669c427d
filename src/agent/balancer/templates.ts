import { withoutSecrets } from '../../base/tools/index.ts'
import { type AgentConfig, balancerSchema } from '../../config/index.ts'
import { toBalancerConfig } from './balancer-config.ts'

/**
 * Returns the contents of a built-in HAProxy template.
 * @param name The value of `balancer.template` that selects the template.
 */
export async function loadBuiltInTemplate(name: 'slots' | 'named'): Promise<string> {
  const { BUILT_IN_TEMPLATES } = await import('../../balancer/haproxy/index.ts')
  return BUILT_IN_TEMPLATES[name]
}

/**
 * Returns all values that an HAProxy template can use with this configuration, except for secrets. A
 * sample member named `example` stands in for the cluster's real members.
 */
export async function buildTemplateValues(config: AgentConfig): Promise<unknown> {
  const { exampleData, findWorkerUser } = await import('../../balancer/haproxy/index.ts')
  const settings = config.balancer ?? { ...balancerSchema.parse({}), config: '' }
  const balancerConfig = toBalancerConfig(config, { settings }, config.cluster.bind.ip)
  return withoutSecrets(exampleData({ ...balancerConfig, workerUser: await findWorkerUser() }))
}
