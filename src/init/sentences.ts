/** The messages for the problems and notes that `muster init` reports, keyed by code. */
import { ifKnown, say, shell } from '../base/tools/index.ts'
import type { PortHolder } from './facts.ts'

/** A reason why `muster init` refuses to set up the host. */
export type InitProblem = MessageOf<typeof PROBLEMS>
/** Things that the user should know after `muster init`. */
export type Note = MessageOf<typeof NOTES>

/**
 * The union of all message types in a table of sentences. Each message consists of a `code` and the
 * fields that its sentence needs.
 */
type MessageOf<Table> = {
  [Code in keyof Table]: { readonly code: Code } & (Table[Code] extends (fields: infer Fields) => string
    ? Readonly<Fields>
    : unknown)
}[keyof Table]

type TakenPort = PortHolder & { readonly port: number }

/** Returns the sentence for a problem or a note. */
export function formatInitMessage(message: InitProblem | Note): string {
  const sentence = { ...PROBLEMS, ...NOTES }[message.code]
  return typeof sentence === 'string' ? sentence : sentence(message as never)
}

const PROBLEMS = {
  configured:
    '/etc/muster/muster.yaml already exists. To change what this host does, edit it and run `muster apply`. To start over, add --force; the old file is kept as muster.yaml.old',
  'agent-runs': ({ pid }: { pid: number | undefined }) =>
    say`an agent is already running on this host. Stop it first: ${shell`systemctl stop muster`}${ifKnown`, or ${pid && shell`kill ${pid}`}`}`,
  'balancer-port': ({ process, port, unit }: TakenPort) =>
    say`${process} is listening on port ${port}, which the load balancer needs.${ifKnown` To stop it: ${unit && shell`systemctl disable --now ${unit}`}.`} To use another port` +
    ', add this to muster.yaml: balancer: { frontends: { http: { bind: ":8080" } } }. If you are setting up the host manually, first run muster init without --balancer, then add that setting and restart the agent',
  'serf-runs': ({ process }: { process: string }) =>
    say`${process} is a Serf agent. Muster replaces Serf on this host, so stop that agent first`,
  'no-haproxy': 'HAProxy is missing. To install it: apt install haproxy',
  'own-haproxy':
    '/etc/haproxy/haproxy.cfg has been customized. To keep that configuration, run: muster import /etc/haproxy/haproxy.cfg. To start without it, add --force',
  'no-ip':
    'could not find an address at which other hosts can reach this host. Specify one with --bind IP',
  'name-taken': ({ name, ip, freeName }: { name: string; ip: string; freeName: string }) =>
    say`the cluster already has a host named ${name}, at ${ip}. Choose another name: ${shell`--name ${freeName}`}`,
  'needs-key': ({ peer }: { peer: string }) =>
    say`the cluster key is missing. Pass it with --key-file FILE. To see the key, run this on ${peer}: muster keys --list`,
  'wrong-key': ({ peer }: { peer: string }) =>
    say`this is not the cluster key of ${peer}. To see the correct key, run this on that host: muster keys --list`,
}

const NOTES = {
  silent: ({ peer }: { peer: string }) =>
    say`${peer} is not responding, so this host will keep trying to join it. Check that an agent is running there, and that firewalls allow gossip on port 7946 (TCP and UDP)`,
  'other-port': ({ process, gossipPort }: { process: string; gossipPort: number }) =>
    say`${process} is using the default gossip port (Docker Swarm does this, for example), so Muster uses port ${gossipPort} on this host`,
  'several-ips': ({ bind, others }: { bind: string; others: readonly string[] }) =>
    say`other hosts will reach this host at ${bind}, but this host is also reachable at ${others}. To choose another address, edit the cluster section of /etc/muster/muster.yaml`,
  'public-ip': ({
    bind,
    gossipPort,
    peerPort,
  }: {
    bind: string
    gossipPort: number
    peerPort: number
  }) =>
    say`${bind} is a public address. Configure your firewall so that only your own hosts can reach port ${gossipPort}, port ${peerPort} and the application's port`,
  'no-balancer-key':
    'this load balancer has no balancer key, which it needs to serve HTTPS. Copy cluster.balancer_key from /etc/muster/muster.yaml on another load balancer into the same file on this host',
  'no-key': ({ peer }: { peer: string }) =>
    say`${peer}'s cluster has no cluster key, so anyone who can reach its gossip port can join and receive traffic. To generate a key: muster keygen`,
}

/**
 * The end of the warning about unencrypted traffic. It completes a sentence that lists the hosts that
 * are reached at a public address.
 */
export const UNENCRYPTED_TRAFFIC_WARNING =
  'at a public address, without encryption. Anyone on the network path can read cookies, passwords and database queries. A deploy only sets up WireGuard for a new cluster. For this existing cluster, connect the hosts with a private network or a tunnel, and set cluster.bind to their addresses in that network'
