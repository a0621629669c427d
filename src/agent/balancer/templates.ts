import { withoutSecrets } from '../../base/tools/index.ts'
import { type AgentConfig, balancerSchema } from '../../config/index.ts'
import { balancerConfigOf } from './balancer-config.ts'

/** Returns the text of a built-in template. The setting `balancer.template` selects it by this name. */
export async function builtInTemplate(name: 'slots' | 'named'): Promise<string> {
  const { BUILT_IN_TEMPLATES } = await import('../../balancer/haproxy/index.ts')
  return BUILT_IN_TEMPLATES[name]
}

/**
 * Returns all values that a template can use with this configuration, except secrets. A sample member
 * named `example` replaces the real members of the cluster.
 */
export async function templateValues(config: AgentConfig): Promise<unknown> {
  const { exampleData, findWorkerUser } = await import('../../balancer/haproxy/index.ts')
  const settings = config.balancer ?? { ...balancerSchema.parse({}), config: '' }
  const own = balancerConfigOf(config, { settings }, config.cluster.bind.ip)
  return withoutSecrets(exampleData({ ...own, workerUser: await findWorkerUser() }))
}
