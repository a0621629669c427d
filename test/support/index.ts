/** Test helpers: a virtual clock, and a load balancer with a real HAProxy. */
export { classicTemplate, type ClassicTemplate } from '../harness/classic-template.ts'
export { endAll, endings, freshPort, get, rig, type Rig, web } from './drivers/haproxy-rig.ts'
export { spawnSupervise } from './drivers/spawn-supervise.ts'
export { VirtualClock } from '../simulator/index.ts'
