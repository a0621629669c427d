/**
 * firewall: lets only balancers and this host connect to the servers that Muster runs here. It uses one
 * nft table of its own, which outlives the agent (docs/decisions/0052).
 */
export { Firewall } from './drivers/firewall.ts'
