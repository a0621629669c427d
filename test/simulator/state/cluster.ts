/**
 * Runs the real `SharedState` on many nodes in virtual time. Gossip, requests and disks are simulated,
 * so that faults can be injected.
 */
import { setImmediate } from 'node:timers/promises'
import * as z from 'zod'
import { type Clock, type Random, Scope, silentLog, sleep } from '../../../src/base/tools/index.ts'
import { collectReplies, type PeerRequests } from '../../../src/cluster/peers/index.ts'
import { type SavedState, SharedState, type Table } from '../../../src/cluster/state/index.ts'
import type { SerfMember } from '../../../src/gossip/serf/index.ts'
import { VirtualClock } from '../virtual-clock.ts'
import { STATE_TAG } from '../../../src/cluster/tags/tags.ts'

const GOSSIP_MS_MAX = 800
const FAILURE_DETECTION_MS = 5_000
const NETWORK_MS_MAX = 20
const DISK_MS_MAX = 50
const TIMEOUT_MS = 2_000

/** The state of one agent process, which is lost in a crash. */
interface Agent {
  readonly state: SharedState
  readonly numbers: Table<number>
  readonly members: Map<string, SerfMember>
  readonly listeners: Set<() => void>
}

export class StateNode {
  readonly name: string
  /** How far the host's wall clock is off. */
  clockOffsetMs = 0
  /** The node's side of a network partition. Only nodes on the same side can reach each other. */
  side = 0
  tags: Record<string, string> = {}
  disk: SavedState | undefined
  /** Undefined while the node is down. */
  agent: Agent | undefined
  /**
   * Incremented on every start and crash, so that an earlier agent's timers and writes have no effect.
   */
  epoch = 0

  constructor(name: string) {
    this.name = name
  }

  /** Returns the node's table as an object. */
  values(): Record<string, number> {
    return Object.fromEntries(this.agent?.numbers.entries().map(row => [row.name, row.value]) ?? [])
  }
}

export class StateCluster {
  readonly nodes: readonly StateNode[]
  readonly clock = new VirtualClock()
  /** The fraction of requests and of responses that are lost. */
  loss = 0
  tagChanges = 0
  requests = 0
  readonly #random: Random

  private constructor(size: number, random: Random) {
    this.nodes = Array.from({ length: size }, (_, index) => new StateNode(`node-${index}`))
    this.#random = random
  }

  static async start(size: number, random: Random): Promise<StateCluster> {
    const cluster = new StateCluster(size, random)
    for (const node of cluster.nodes) await cluster.boot(node)
    await cluster.run(GOSSIP_MS_MAX)
    return cluster
  }

  /** Advances virtual time, and lets pending promises settle after each timer. */
  async run(forMs: number): Promise<void> {
    const untilMs = this.clock.nowMs() + forMs
    do await setImmediate()
    while (this.clock.step(untilMs))
    this.clock.advance(untilMs - this.clock.nowMs())
  }

  async boot(node: StateNode): Promise<void> {
    const epoch = ++node.epoch
    const clock: Clock = {
      nowMs: () => this.clock.nowMs(),
      wallMs: () => this.clock.wallMs() + node.clockOffsetMs,
      after: (delayMs, fn) => this.clock.after(delayMs, () => node.epoch === epoch && fn()),
    }
    const members = new Map<string, SerfMember>()
    const listeners = new Set<() => void>()
    const local = () => memberOf(node, 'alive')
    const serf = {
      local,
      members: () => [local(), ...members.values()],
      onChange: (listener: () => void) => {
        listeners.add(listener)
        return () => void listeners.delete(listener)
      },
    }
    const askEach = (names: string[], _: string, request: never) =>
      collectReplies(names, name => this.#request(node, name, request, clock))
    const setStateDigest = (digest: string) => {
      node.tags = digest === '' ? {} : { [STATE_TAG]: digest }
      this.tagChanges++
      this.#gossip(node)
    }
    const keyring = { keys: [new Uint8Array(32)] }
    const peers = { askEach: askEach as PeerRequests['askEach'], canAsk: () => true }
    const deps = { clock, random: this.#random, log: silentLog, serf, peers, keyring }
    node.tags = {}
    const file = this.#fileOf(node, clock)
    const state = await SharedState.start({ ...deps, tags: { setStateDigest }, file }, new Scope())
    node.agent = { state, numbers: state.table('numbers', z.number()), members, listeners }
    this.#gossip(node)
    for (const other of this.nodes) this.#tell(node, other)
  }

  /** Simulates a power loss. Any write that hasn't reached the disk is lost. */
  crash(node: StateNode): void {
    node.epoch++
    node.agent = undefined
    this.#gossip(node)
  }

  split(sideOf: (node: StateNode) => number): void {
    for (const node of this.nodes) node.side = sideOf(node)
    for (const node of this.nodes) this.#gossip(node)
  }

  #gossip(subject: StateNode): void {
    for (const viewer of this.nodes) this.#tell(viewer, subject)
  }

  /**
   * Updates `viewer`'s view of `subject` after a delay. If `subject` is unreachable, `viewer` keeps its
   * last known tags.
   */
  #tell(viewer: StateNode, subject: StateNode): void {
    if (viewer === subject) return
    const delayMs = reaches(viewer, subject) ? this.#random.below(GOSSIP_MS_MAX) : FAILURE_DETECTION_MS
    this.clock.after(delayMs, () => {
      const { members, listeners = [] } = viewer.agent ?? {}
      const known = members?.get(subject.name)
      if (reaches(viewer, subject)) members?.set(subject.name, memberOf(subject, 'alive'))
      else if (known !== undefined) members?.set(subject.name, { ...known, status: 'failed' })
      for (const listener of listeners) listener()
    })
  }

  async #request(from: StateNode, name: string, request: never, clock: Clock): Promise<unknown> {
    const to = this.nodes.find(node => node.name === name)
    this.requests++
    const travel = async () => {
      await sleep(clock, this.#random.below(NETWORK_MS_MAX))
      if (to !== undefined && reaches(from, to) && this.#random.float() >= this.loss) return
      await new Promise(() => undefined)
    }
    const exchange = async () => {
      await travel()
      const response = await to?.agent?.state.respondToSync(request)
      await travel()
      return { response }
    }
    const result = await Promise.race([exchange(), sleep(clock, TIMEOUT_MS)])
    if (result === undefined) throw new Error('no response in time')
    return result.response
  }

  #fileOf(node: StateNode, clock: Clock) {
    let written = Promise.resolve()
    const write = async (saved: SavedState) => {
      await sleep(clock, this.#random.below(DISK_MS_MAX))
      node.disk = saved
    }
    return {
      read: () => Promise.resolve(node.disk),
      write: (saved: SavedState) => {
        if (saved.entries.length === 0)
          node.disk = saved // immediate, because a starting agent waits for this write
        else written = written.then(() => write(saved))
        return written
      },
      whenWritten: () => written,
    }
  }
}

function reaches(from: StateNode, to: StateNode): boolean {
  return to.agent !== undefined && from.side === to.side
}

function memberOf({ name, tags }: StateNode, status: SerfMember['status']): SerfMember {
  return { name, tags, status } as SerfMember
}
