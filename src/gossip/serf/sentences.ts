/** The alerts of gossip, with their titles and sentences. */
import { type AlertTypes, ifKnown, say } from '../../base/tools/index.ts'
import type { SerfAlert } from './index.ts'

const RIGHT_KEY =
  'write the right key at `encrypt` in its muster.yaml (in a container: MUSTER_CLUSTER_ENCRYPT), then restart its agent'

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
      say`${name} has lost its name: another host${ifKnown` (${rival})`} is also called ${name}, so this one does not gossip while the other one answers`,
    next: 'Change node.name here and restart the agent',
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
      say`${member} has a Lamport clock that no honest cluster reaches, so its queries, events and leaves are ignored. Somebody with the cluster key has forged a message, and stock Serf agents keep such a time`,
    next: 'See docs/guides/keys.md, "If a key was stolen"',
  },
  'key-mismatch': {
    topic: 'member',
    severity: 'warning',
    subject: ({ member, ip }) => member ?? ip,
    summary: ({ member, ip }) => say`${member ?? ip} has another cluster key`,
    description: ({ member, ip }) =>
      say`${ifKnown`${member} (${ip})` || ip} uses a cluster key that this node does not have. All hosts need the same key`,
    next: [
      `Unless a thief has had the wrong host, ${RIGHT_KEY}. To compare the keys`,
      'muster keys --list',
    ],
  },
  'untrusted-packets': {
    topic: 'member',
    severity: 'info',
    subject: ({ ip }) => ip,
    summary: ({ ip }) => say`${ip} sends packets that cannot be read`,
    description: ({ ip }) =>
      say`${ip} sends packets that this node cannot read, and they have no effect`,
    next: `If it is a host of yours, ${RIGHT_KEY}`,
  },
}
