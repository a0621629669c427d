/** The problems and notes of `muster init`: each code with its fields and its sentence. */
import { ifKnown, say, shell } from '../base/tools/index.ts'
import type { PortHolder } from './facts.ts'

/** Why `muster init` writes nothing. */
export type InitProblem = MessageOf<typeof PROBLEMS>
/** Things that the user should know after `muster init`. */
export type Note = MessageOf<typeof NOTES>

/**
 * The union of all messages in a table of sentences. A message is a `code` with the fields that its
 * sentence needs.
 */
type MessageOf<Table> = {
  [Code in keyof Table]: { readonly code: Code } & (Table[Code] extends (fields: infer Fields) => string
    ? Readonly<Fields>
    : unknown)
}[keyof Table]

type TakenPort = PortHolder & { readonly port: number }

/** Returns the sentence for a problem or a note. */
export function sentenceFor(message: InitProblem | Note): string {
  const sentence = { ...PROBLEMS, ...NOTES }[message.code]
  return typeof sentence === 'string' ? sentence : sentence(message as never)
}

const PROBLEMS = {
  configured:
    '/etc/muster/muster.yaml exists. To change what this host does, edit it and run `muster apply`. To start over, add --force; the old file is kept as muster.yaml.old',
  'agent-runs': ({ pid }: { pid: number | undefined }) =>
    say`an agent runs on this host. Stop it first: ${shell`systemctl stop muster`}${ifKnown`, or ${pid && shell`kill ${pid}`}`}`,
  'balancer-port': ({ process, port, unit }: TakenPort) =>
    say`${process} listens on port ${port}, which the balancer needs.${ifKnown` To stop it: ${unit && shell`systemctl disable --now ${unit}`}.`} To use another port` +
    ', write into muster.yaml: balancer: { frontends: { http: { bind: ":8080" } } }. Without muster deploy, first run muster init without --balancer, and restart the agent afterwards',
  'serf-runs': ({ process }: { process: string }) =>
    say`${process} is a Serf agent. Muster takes its place: stop it first`,
  'no-haproxy': 'HAProxy is missing. To install it: apt install haproxy',
  'own-haproxy':
    'somebody has changed /etc/haproxy/haproxy.cfg. To keep that site: muster import /etc/haproxy/haproxy.cfg. To begin without it, add --force',
  'no-ip': 'this host has no address that other hosts can reach. Name one: --bind IP',
  'name-taken': ({ name, ip, freeName }: { name: string; ip: string; freeName: string }) =>
    say`the cluster already has a host ${name}, at ${ip}. Choose another name: ${shell`--name ${freeName}`}`,
  'needs-key': ({ peer }: { peer: string }) =>
    say`the cluster key is missing: --key-file FILE. To see it, run on ${peer}: muster keys --list`,
  'wrong-key': ({ peer }: { peer: string }) =>
    say`this is not the cluster key of ${peer}. To see it, run there: muster keys --list`,
}

const NOTES = {
  silent: ({ peer }: { peer: string }) =>
    say`${peer} does not answer, and this host keeps trying. An agent must run there, and firewalls must let gossip through: port 7946, TCP and UDP`,
  'other-port': ({ process, gossipPort }: { process: string; gossipPort: number }) =>
    say`${process} uses the port of gossip, as Docker Swarm does. So Muster uses port ${gossipPort} on this host`,
  'several-ips': ({ bind, others }: { bind: string; others: readonly string[] }) =>
    say`other hosts reach this one at ${bind}. It also has ${others}. To use another address, change the section cluster in muster.yaml`,
  'public-ip': ({
    bind,
    gossipPort,
    peerPort,
  }: {
    bind: string
    gossipPort: number
    peerPort: number
  }) =>
    say`${bind} is a public address. In the firewall, open port ${gossipPort}, port ${peerPort} and that of the application only to your own hosts`,
  'no-balancer-key':
    'this balancer has no balancer key. Before it serves HTTPS, add cluster.balancer_key to its muster.yaml. It is in /etc/muster/muster.yaml of the other balancers, at balancer_key',
  'no-key': ({ peer }: { peer: string }) =>
    say`the cluster of ${peer} has no key, so whoever reaches its gossip port can join and get traffic. To make one: muster keygen`,
}

/** Ends a sentence that names the hosts which others reach at a public address. */
export const IN_CLEAR =
  'at a public address, without encryption. Whoever is on that way can read cookies, passwords and the queries of a database. A deploy sets WireGuard up only for a new cluster. In this one, give the hosts a private network or a tunnel, and its addresses as cluster.bind'
