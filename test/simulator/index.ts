/**
 * The cluster simulator runs thousands of members in one process, with virtual time and a simulated
 * network. The members run the same protocol code as real agents. The same seed gives the same run,
 * because nothing here uses the real clock, sockets or unseeded random numbers.
 */
export { type Core, type Outcome, type Swarm, swarm } from './swarm.ts'
export { VirtualClock } from './virtual-clock.ts'
