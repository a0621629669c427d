import type { Random } from '../../../src/base/tools/index.ts'
import { type Host, newKey, type SoakCluster } from './cluster.ts'

/** Something that happens to the cluster, and how it ends. */
export interface Fault {
  readonly what: string
  /** Resolves when it has happened. */
  readonly begin: () => Promise<void>
  /** Undefined: there is nothing to end. */
  readonly end?: () => Promise<void>
}

/** Long enough for each member to be probed once or twice. */
const LOSS_MS = 20_000

type Draw = (cluster: SoakCluster, random: Random) => Fault

/** The next one, drawn. */
export function drawFault(cluster: SoakCluster, random: Random): Fault {
  const draw = FAULTS[random.below(FAULTS.length)] as Draw
  return draw(cluster, random)
}

function anyHost(cluster: SoakCluster, random: Random): Host {
  return cluster.hosts[random.below(cluster.hosts.length)] as Host
}

const kill: Draw = (cluster, random) => {
  const host = anyHost(cluster, random)
  return {
    what: `kill ${host.name}`,
    async begin() {
      await cluster.signal(host, 'KILL')
      host.condition = 'killed'
    },
    end: () => cluster.start(host),
  }
}

/** A host out of order: from `begin` on it has this condition, after `end` it is up again. */
function disorder(
  what: (name: string) => string,
  condition: Host['condition'],
  begin: (cluster: SoakCluster, host: Host) => Promise<unknown>,
  end: (cluster: SoakCluster, host: Host) => Promise<unknown>,
): Draw {
  return (cluster, random) => {
    const host = anyHost(cluster, random)
    return {
      what: what(host.name),
      async begin() {
        await begin(cluster, host)
        host.condition = condition
      },
      async end() {
        await end(cluster, host)
        host.condition = 'up'
      },
    }
  }
}

const freeze = disorder(
  name => `freeze ${name}`,
  'frozen',
  (cluster, host) => cluster.signal(host, 'STOP'),
  (cluster, host) => cluster.signal(host, 'CONT'),
)

const cut = disorder(
  name => `cut ${name}`,
  'cut',
  ({ network }, { number }) => network.cutLink(number),
  ({ network }, { number }) => network.healLink(number),
)

const deafen = disorder(
  name => `cut ${name} one way: it hears nothing`,
  'deaf',
  ({ network }, { number }) => network.deafen(number),
  ({ network }, { number }) => network.undeafen(number),
)

/** A fifth of what one host is sent is lost; it stays a member. */
const lose: Draw = (cluster, random) => {
  const host = anyHost(cluster, random)
  const rule = [
    'INPUT',
    '-i',
    'gossip',
    '-p',
    'udp',
    '-m',
    'statistic',
    '--mode',
    'random',
    '--probability',
    '0.2',
  ]
  return {
    what: `lose a fifth of what ${host.name} is sent`,
    async begin() {
      await cluster.network.exec(host.number, 'iptables', '-A', ...rule, '-j', 'DROP')
      await new Promise(done => setTimeout(done, LOSS_MS))
    },
    end: async () =>
      void (await cluster.network.exec(host.number, 'iptables', '-D', ...rule, '-j', 'DROP')),
  }
}

const leaveAndReturn: Draw = (cluster, random) => {
  const host = anyHost(cluster, random)
  return {
    what: `${host.name} leaves`,
    async begin() {
      await cluster.ask(host, 'leave')
      host.condition = 'left'
    },
    end: () => cluster.start(host),
  }
}

const rotate: Draw = (cluster, random) => {
  const host = anyHost(cluster, random)
  return {
    what: `rotate the key at ${host.name}`,
    async begin() {
      const [old, next] = [cluster.key, newKey()]
      await cluster.ask(host, 'keys', '-install', next)
      await cluster.ask(host, 'keys', '-use', next)
      await cluster.ask(host, 'keys', '-remove', old)
      cluster.key = next
    },
  }
}

const retag: Draw = (cluster, random) => {
  const host = anyHost(cluster, random)
  const value = String(random.below(1_000_000))
  return {
    what: `tag ${host.name} with release=${value}`,
    async begin() {
      await cluster.ask(host, 'tags', '-set', `release=${value}`)
      host.tags.set('release', value)
    },
  }
}

const ask: Draw = (cluster, random) => {
  const host = anyHost(cluster, random)
  return {
    what: `ask everybody from ${host.name}`,
    async begin() {
      const out = await cluster.ask(host, 'query', '-format=json', '-timeout=5s', 'anybody')
      const { Acks = [] } = JSON.parse(out) as { Acks?: string[] | null }
      const silent = cluster.hosts
        .filter(({ name }) => !(Acks ?? []).includes(name))
        .map(({ name }) => name)
      if (silent.length > 0) throw new Error(`the query was not acked by ${silent.join(', ')}`)
    },
  }
}

const FAULTS: readonly Draw[] = [
  kill,
  kill,
  freeze,
  cut,
  deafen,
  lose,
  leaveAndReturn,
  rotate,
  retag,
  ask,
]
