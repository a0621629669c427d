/**
 * The agent module starts all the other modules and wires them together. `start.ts` lists the agent's
 * components, and `components/` contains the code that wires up each of them. Only the command line
 * imports this module.
 */
export type { Agent } from './agent.ts'
export { toBalancerConfig } from './balancer/balancer-config.ts'
export { loadBuiltInTemplate, buildTemplateValues } from './balancer/templates.ts'
export { startAgent } from './start.ts'
export { ensureTrustedDirectory, lockRunDir } from './drivers/run-dir-lock.ts'
