/**
 * agent: starts the other modules and connects them. `start.ts` lists the parts, and `components/` has
 * the code that connects each one. No module imports the agent; only the command line starts it.
 */
export type { Agent } from './agent.ts'
export { balancerConfigOf } from './balancer/balancer-config.ts'
export { builtInTemplate, templateValues } from './balancer/templates.ts'
export { startAgent } from './start.ts'
