/** node: starts gossip for this node, or connects to a real Serf agent, and joins the ring. */
export { keyAlerts, startEngine } from './engine.ts'
export { pingBalancers } from './ping-balancers.ts'
export { joinEarly, startJoining } from './start-joining.ts'
