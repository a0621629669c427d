/** The alerts of gossip, with their titles and sentences. */
import { type AlertTypes, has, ifKnown, say } from '../../base/tools/index.ts'
import type { SerfAlert } from './index.ts'

const OTHER_KEY =
  'uses a cluster key that this node does not have. All hosts need the same key. To compare: muster keys --list. On the wrong host, write the right one at `encrypt` in muster.yaml (in a container: MUSTER_CLUSTER_ENCRYPT), then restart its agent'

export const SERF_ALERTS: AlertTypes<SerfAlert> = {
  'name-clash': {
    topic: 'host',
    level: 'error',
    subject: ({ name }) => name,
    title: has('the name of another host'),
    sentence: ({ name, rival }) =>
      say`${name} has lost its name: another host${ifKnown` (${rival})`} is also called ${name}, so this one does not gossip while the other one answers; change node.name here and restart the agent`,
  },
  'name-claimed': {
    topic: 'member',
    level: 'error',
    subject: ({ name }) => name,
    title: has('the name of another host'),
    sentence: ({ name, address, rival }) =>
      say`two hosts are called ${name}: ${address} and ${rival}; ${rival} gets no traffic until its node.name is changed`,
  },
  'clock-poisoned': {
    topic: 'member',
    level: 'error',
    subject: ({ member }) => member,
    title: has('a forged Lamport clock'),
    sentence: ({ member }) =>
      say`${member} has a Lamport clock that no honest cluster reaches, so its queries, events and leaves are ignored. Somebody with the cluster key has forged a message, and stock Serf agents keep such a time. See docs/guides/keys.md, "If a key was stolen"`,
  },
  'key-mismatch': {
    topic: 'member',
    level: 'error',
    subject: ({ member, ip }) => member ?? ip,
    title: has('another cluster key'),
    sentence: ({ member, ip }) =>
      say`${ifKnown`${member} (${ip})` || ip} ${OTHER_KEY}. But give no key to a host that a thief has had`,
  },
  'untrusted-packets': {
    topic: 'member',
    level: 'notice',
    subject: ({ ip }) => ip,
    sentence: ({ ip }) =>
      say`${ip} sends packets that this node cannot read, and they have no effect. If it is a host of yours, it ${OTHER_KEY}`,
  },
}
