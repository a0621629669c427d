/**
 * firewall: allows only the cluster's hosts to connect to the services that Muster runs on this host,
 * and keeps applications away from each other. It keeps its rules in a separate nftables table, which stays in place when the agent exits
 * (docs/decisions/0052).
 */
export { Firewall } from './drivers/firewall.ts'
