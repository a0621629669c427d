/** Defines the alerts about gossip, including their summaries, descriptions and advice. */
import { type AlertTypes, ifKnown, say } from '../../base/tools/index.ts'
import type { SerfAlert } from './index.ts'

const FIX_KEY_ADVICE =
  "set `encrypt` to the correct key in that host's muster.yaml (in a container: MUSTER_CLUSTER_ENCRYPT), then restart its agent"

const NAME_CLASH = {
  code: 'name-clash',
  severity: 'warning',
  subject: ({ name }: { readonly name: string }) => name,
  summary: ({ name }: { readonly name: string }) => say`Two hosts are called ${name}`,
} as const

export const SERF_ALERTS: AlertTypes<SerfAlert> = {
  'name-clash': {
    ...NAME_CLASH,
    topic: 'host',
    description: ({ name, rival }) =>
      say`${name} lost a name conflict: another host${ifKnown` (${rival})`} is also called ${name}, so this host stays out of the cluster for as long as the other host responds`,
    next: 'Change node.name on this host and restart the agent',
  },
  'name-claimed': {
    ...NAME_CLASH,
    topic: 'member',
    description: ({ name, address, rival }) =>
      say`two hosts are called ${name}: ${address} and ${rival}; ${rival} gets no traffic`,
    next: ({ rival }) => say`Change node.name on ${rival}`,
  },
  'clock-poisoned': {
    topic: 'member',
    severity: 'warning',
    subject: ({ member }) => member,
    summary: ({ member }) => say`${member} has a forged Lamport clock`,
    description: ({ member }) =>
      say`${member} has a Lamport clock that is impossibly high, so its queries, events and leave messages are ignored. Someone who has the cluster key forged a message, and stock Serf agents keep the forged clock value`,
    next: 'See docs/guides/keys.md, "If a key was stolen"',
  },
  'key-mismatch': {
    topic: 'member',
    severity: 'warning',
    subject: ({ member, ip }) => member ?? ip,
    summary: ({ member, ip }) => say`${member ?? ip} has a different cluster key`,
    description: ({ member, ip }) =>
      say`${ifKnown`${member} (${ip})` || ip} uses a cluster key that this node does not have. All hosts need the same key`,
    next: [
      `Find the host that has the wrong key. Unless it was compromised, ${FIX_KEY_ADVICE}. To compare the keys`,
      'muster keys --list',
    ],
  },
  'untrusted-packets': {
    topic: 'member',
    severity: 'info',
    subject: ({ ip }) => ip,
    summary: ({ ip }) => say`${ip} is sending unreadable packets`,
    description: ({ ip }) =>
      say`${ip} is sending packets that this node cannot read, so the packets are ignored`,
    next: `If the sender is one of your hosts, ${FIX_KEY_ADVICE}`,
  },
}
