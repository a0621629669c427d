import { withoutSecrets } from '../../base/tools/index.ts'
import { type AgentConfig, balancerSchema } from '../../config/index.ts'
import { balancerConfigOf } from './balancer-config.ts'

/** Returns the text of a template that the setting `balancer.template` can name. */
export async function builtInTemplate(name: 'slots' | 'named'): Promise<string> {
  const { BUILT_IN_TEMPLATES } = await import('../../balancer/haproxy/index.ts')
  return BUILT_IN_TEMPLATES[name]
}

/**
 * Returns everything that a template can use with this configuration, except secrets. The member
 * `example` stands for those of the ring.
 */
export async function templateValues(config: AgentConfig): Promise<unknown> {
  const { exampleData, findWorkerUser } = await import('../../balancer/haproxy/index.ts')
  const settings = config.balancer ?? { ...balancerSchema.parse({}), config: '', source: {} }
  const own = balancerConfigOf(config, { settings }, config.cluster.bind.ip)
  return withoutSecrets(exampleData({ ...own, workerUser: await findWorkerUser() }))
}
