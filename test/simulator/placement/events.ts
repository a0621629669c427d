/** The faults and planned events of a run. Each one ends by itself and leaves its machines running. */
import { shuffle } from '../../../src/base/tools/index.ts'
import type { Fleet } from './fleet.ts'
import type { Machine } from './machine.ts'

/** The steps of an event, as a generator that yields how many milliseconds to wait between them. */
type Script = Generator<number, void>

interface Event {
  /** A planned event must never leave a service with too few replicas. */
  readonly isPlanned: boolean
  /** The machines that this event reserves, so that no other event uses them at the same time. */
  readonly takes: 'host' | 'balancers' | 'all' | 'none'
  script(fleet: Fleet, machines: readonly Machine[]): Script
}

/** How long a host that is shutting down waits for its replicas to be replaced on other hosts. */
const HAND_OVER_MS = 60_000

export const EVENTS = {
  'power loss': {
    isPlanned: false,
    takes: 'host',
    script: (fleet, hosts) => powerLoss(fleet, hosts, 40_000),
  },
  'power loss, disk lost': {
    isPlanned: false,
    takes: 'host',
    script: (fleet, hosts) => powerLoss(fleet, hosts, 40_000, true),
  },
  'power loss everywhere': {
    isPlanned: false,
    takes: 'all',
    script: (fleet, all) => powerLoss(fleet, all, 12_000),
  },
  'all balancers dead': {
    isPlanned: false,
    takes: 'balancers',
    script: (fleet, balancers) => powerLoss(fleet, balancers, 60_000),
  },
  freeze: { isPlanned: false, takes: 'host', script: freeze },
  split: { isPlanned: false, takes: 'none', script: fleet => cut(fleet, false) },
  'one-way cut': { isPlanned: false, takes: 'none', script: fleet => cut(fleet, true) },
  'host comes and goes': { isPlanned: false, takes: 'host', script: flap },
  'replicas crash once': { isPlanned: false, takes: 'host', script: crashOnce },
  'starts fail on one host': { isPlanned: false, takes: 'host', script: failStarts },
  'starts fail everywhere': {
    isPlanned: false,
    takes: 'none',
    script: fleet => failStarts(fleet, fleet.hosts),
  },
  'host drained': {
    isPlanned: true,
    takes: 'host',
    script: (fleet, hosts) => flag(fleet, hosts, 'isDrained'),
  },
  'host outdated': {
    isPlanned: true,
    takes: 'host',
    script: (fleet, hosts) => flag(fleet, hosts, 'isOutdated'),
  },
  'host drained as N changes, gossip is late': { isPlanned: true, takes: 'host', script: drainUnheard },
  'host rebooted': { isPlanned: true, takes: 'host', script: reboot },
  'agent restarted': { isPlanned: true, takes: 'host', script: restartAgent },
  'N changes': { isPlanned: true, takes: 'none', script: changeNumbers },
} as const satisfies Record<string, Event>

export type EventName = keyof typeof EVENTS

/** Runs events, and prevents two events from reserving the same machine. */
export class Director {
  /** The number of events in progress. */
  running = 0
  readonly #fleet: Fleet
  readonly #taken = new Set<Machine>()

  constructor(fleet: Fleet) {
    this.#fleet = fleet
  }

  /** @returns false if the event's machines are in use */
  begin(name: EventName): boolean {
    const event: Event = EVENTS[name]
    const machines = this.#machinesFor(event)
    if (machines.length === 0 && event.takes !== 'none') return false
    this.#fleet.say([name, ...machines.map(machine => machine.name)].join(' '))
    for (const machine of machines) this.#taken.add(machine)
    this.running++
    const script = event.script(this.#fleet, machines)
    const step = () => {
      const next = script.next()
      if (!next.done) return void this.#fleet.clock.after(next.value, step)
      this.#fleet.say(`end of: ${[name, ...machines.map(machine => machine.name)].join(' ')}`)
      for (const machine of machines) this.#taken.delete(machine)
      this.running--
    }
    step()
    return true
  }

  #machinesFor({ takes }: Event): Machine[] {
    const { machines, hosts, random, config } = this.#fleet
    const isFree = (machine: Machine) => !this.#taken.has(machine)
    if (takes === 'none') return []
    if (takes !== 'host')
      return machines.filter(machine => isFree(machine) && (takes === 'all' || machine.isBalancer))
    // Prefer hosts with replicas. In a large fleet most hosts have none, so a fault there tests little.
    const free = shuffle(hosts.filter(isFree), random)
    const busy = free.filter(host =>
      config.services.some(({ name }) => host.replicas.serving(name) > 0),
    )
    return (busy.length > 0 && random.float() < 0.8 ? busy : free).slice(0, 1)
  }
}

function* powerLoss(
  fleet: Fleet,
  machines: readonly Machine[],
  msMax: number,
  losesDisk = false,
): Script {
  for (const machine of machines) {
    machine.switchOff()
    if (losesDisk) machine.disk = undefined
  }
  yield fleet.between(500, msMax)
  for (const machine of shuffle([...machines], fleet.random)) {
    machine.boot()
    yield fleet.between(0, 10_000 / machines.length)
  }
}

function* freeze(fleet: Fleet, hosts: readonly Machine[]): Script {
  const forMs = fleet.between(500, 25_000)
  for (const host of hosts) host.freeze(forMs)
  yield forMs + 1
}

function* cut(fleet: Fleet, isOneWay: boolean): Script {
  const names = shuffle(
    fleet.machines.map(({ name }) => name),
    fleet.random,
  )
  const inside = names.slice(0, 1 + fleet.random.below(names.length - 1))
  fleet.say(`  cut off: ${inside.join(' ')}`)
  const heal = fleet.cluster.network.sever(inside, isOneWay)
  yield fleet.between(1_000, 45_000)
  heal()
}

function* flap(fleet: Fleet, hosts: readonly Machine[]): Script {
  const losesDisk = fleet.random.float() < 0.5
  for (let i = 0; i < 4; i++) {
    yield* powerLoss(fleet, hosts, 15_000, losesDisk)
    yield 7_000
  }
}

function* crashOnce(fleet: Fleet, hosts: readonly Machine[]): Script {
  for (const host of hosts)
    for (const { name } of fleet.config.services) host.replicas.crash(name, false)
  yield 0
}

function* failStarts(fleet: Fleet, hosts: readonly Machine[]): Script {
  const { services } = fleet.config
  const service = services[fleet.random.below(services.length)]?.name ?? ''
  for (const host of hosts) host.replicas.crash(service, true)
  yield fleet.between(5_000, 60_000)
  for (const host of hosts) host.replicas.repair(service)
}

function* flag(fleet: Fleet, hosts: readonly Machine[], key: 'isDrained' | 'isOutdated'): Script {
  setFlag(hosts, key, true)
  yield fleet.between(2_000, 30_000)
  setFlag(hosts, key, false)
}

/**
 * Drains a host while its gossip is delayed, just after the desired replica counts have changed. For a
 * few seconds, that host and the others disagree about which replicas to stop.
 */
function* drainUnheard(fleet: Fleet, hosts: readonly Machine[]): Script {
  yield* changeNumbers(fleet)
  yield fleet.between(0, 1_000)
  for (const host of hosts) fleet.cluster.member(host.name).slow(fleet.between(1_000, 4_000))
  yield* flag(fleet, hosts, 'isDrained')
}

function* reboot(fleet: Fleet, hosts: readonly Machine[]): Script {
  setFlag(hosts, 'isDrained', true)
  const hasReplicas = () =>
    hosts.some(host => fleet.config.services.some(({ name }) => host.replicas.of(name).length > 0))
  for (let ms = 0; ms < HAND_OVER_MS && hasReplicas(); ms += 100) yield 100
  for (const host of hosts) fleet.cluster.leave(host.name)
  yield 1_000
  // Replicas that couldn't move to another host are lost. This can only happen during other faults.
  for (const host of hosts) host.switchOff()
  yield fleet.between(2_000, 30_000)
  setFlag(hosts, 'isDrained', false)
  for (const host of hosts) host.boot()
}

function* restartAgent(fleet: Fleet, hosts: readonly Machine[]): Script {
  for (const host of hosts) host.stopAgent()
  yield fleet.between(200, 3_000)
  for (const host of hosts) host.boot()
}

function* changeNumbers(fleet: Fleet): Script {
  for (const { pool, min, max } of fleet.config.services)
    if (pool !== undefined) fleet.wanted.set(pool, min + fleet.random.below(max - min + 1))
  fleet.say(`  wanted: ${[...fleet.wanted].join(' ')}`)
  yield 0
}

function setFlag(hosts: readonly Machine[], key: 'isDrained' | 'isOutdated', value: boolean): void {
  for (const host of hosts) {
    host[key] = value
    host.agent?.wake()
  }
}
