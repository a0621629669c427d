import * as z from 'zod'
import { type ResponseOf, KeyNeededError, type RequestOf } from '../api/index.ts'
import { STATE_LIMITS, StateEntry } from './entry.ts'
import type { ClusterKeys } from '../api/server.ts'
import {
  type Clock,
  Listeners,
  type Log,
  messageOf,
  type Random,
  type Scope,
  type StateFile,
} from '../../base/tools/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import type { ClusterAlert } from '../node/sentences.ts'
import { collectReplies, type PeerRequests } from '../peers/index.ts'
import { AntiEntropy } from './anti-entropy.ts'
import { type EntryChange, ReplicatedMap } from './replicated-map.ts'
import { Table } from './table.ts'

const SYNC = 'POST /internal/state'
const SYNC_OPTIONS = { timeoutMs: 2_000, purpose: 'state' } as const
const NEARLY_FULL = 0.9
const AHEAD_MS_MAX = 86_400_000

export const SavedState = z.object({
  entries: z.array(StateEntry),
})
export type SavedState = z.output<typeof SavedState>

interface StateDeps {
  readonly clock: Clock
  readonly random: Random
  readonly log: Log
  readonly serf: Pick<Serf, 'local' | 'members' | 'onChange'>
  readonly peers: Pick<PeerRequests, 'askEach' | 'canAsk'>
  readonly tags: { setStateDigest(digest: string): void }
  /** Undefined if this node has no cluster key. */
  readonly keyring: ClusterKeys | undefined
  readonly file: Pick<StateFile<SavedState>, 'read' | 'write' | 'whenWritten'>
}

/**
 * This node's copy of the replicated map, which holds the values that all hosts must agree on. Every
 * agent has all the entries and saves them to disk. Other modules access the map through a `Table`.
 */
export class SharedState {
  readonly #deps: StateDeps
  readonly #map: ReplicatedMap
  readonly #antiEntropy: AntiEntropy
  readonly #changes: Listeners<readonly EntryChange[]>
  /**
   * The entries of `#map`. Each change replaces this array, so a `Table` detects changes with `===`.
   */
  #entries: readonly StateEntry[]
  #isStopped = false

  private constructor(saved: SavedState | undefined, deps: StateDeps) {
    this.#deps = deps
    this.#map = new ReplicatedMap(saved?.entries)
    this.#entries = this.#map.entries()
    this.#changes = new Listeners('shared state', deps.log)
    this.#antiEntropy = new AntiEntropy({
      ...deps,
      digest: () => this.#map.digest,
      announce: digest => deps.tags.setStateDigest(digest),
      sync: node => this.syncWith([node]),
    })
  }

  /**
   * Loads the saved entries and starts syncing with other members until `scope` is closed. Never
   * throws.
   */
  static async start(deps: StateDeps, scope: Scope): Promise<SharedState> {
    const state = new SharedState(await readSavedState(deps), deps)
    scope.defer(() => state.#stop())
    if (!deps.peers.canAsk(SYNC)) return state
    scope.defer(deps.serf.onChange(() => state.#antiEntropy.runPass()))
    state.#antiEntropy.runPass()
    return state
  }

  /**
   * Returns a typed view of the entries whose keys start with `prefix`.
   * @param prefix A single word that no other table uses.
   */
  table<T>(prefix: string, schema: z.ZodType<T>): Table<T> {
    const store = {
      entries: () => this.#entries,
      write: (key: string, value: string | undefined) => this.#write(key, value),
      onChange: (listener: (changes: readonly EntryChange[]) => void) => this.#changes.add(listener),
    }
    return new Table(store, prefix, schema)
  }

  /**
   * Returns an alert if the map is nearly full, or if an entry's timestamp is more than a day in the
   * future. Another member can cause either problem.
   */
  alerts(): ClusterAlert[] {
    const { serf, clock } = this.#deps
    if (this.#map.computeFullness(serf.local().name) >= NEARLY_FULL) return [{ code: 'state-full' }]
    const [newest] = this.#entries
    const isAhead = newest !== undefined && newest.stamp > clock.wallMs() + AHEAD_MS_MAX
    return isAhead ? [{ code: 'state-ahead', writer: newest.writer }] : []
  }

  /** True while a member announces entries that this node may lack. */
  isBehind(): boolean {
    return this.#antiEntropy.isBehind()
  }

  /**
   * Checks that this node's writes can reach the rest of the cluster.
   * @throws KeyNeededError if the cluster has other members, but this node lacks the key or the port
   *   that it needs to send them its writes.
   */
  assertCanWrite(): void {
    const { serf, peers, keyring } = this.#deps
    const self = serf.local().name
    const isAlone = serf.members().every(({ name, status }) => name === self || status === 'left')
    if (!isAlone && !peers.canAsk(SYNC)) throw new KeyNeededError(keyring ? 'port' : 'cluster')
  }

  /**
   * Exchanges entries with the given nodes immediately, instead of waiting for gossip. Never throws.
   * @returns The nodes that responded. Each of them now has this node's entries, and this node has
   *   theirs. The entries are also on disk, unless saving them failed, which is only logged.
   */
  async syncWith(nodes: readonly string[]): Promise<string[]> {
    const { serf, log } = this.#deps
    const { responses, failures } = await collectReplies(nodes, async node => {
      if (node !== serf.local().name) await this.#pushPull(node)
    })
    for (const [member, failure] of failures)
      log.debug({ member, reason: messageOf(failure) }, 'cannot sync the shared state')
    return nodes.filter(node => responses.has(node))
  }

  /**
   * Handles a sync request from another node. Merges that node's entries, and responds with all of this
   * node's entries unless the digests match.
   */
  async respondToSync({ body }: RequestOf<typeof SYNC>): Promise<ResponseOf<typeof SYNC>> {
    await this.#merge(body.entries)
    return body.digest === this.#map.digest ? {} : { entries: this.#entries }
  }

  async #pushPull(node: string): Promise<void> {
    const exchange = async (entries: readonly StateEntry[]) => {
      const body = { digest: this.#map.digest, entries }
      const { responses, failures } = await this.#deps.peers.askEach(
        [node],
        SYNC,
        { body },
        SYNC_OPTIONS,
      )
      const response = responses.get(node)
      if (response === undefined) throw failures.get(node) ?? new Error('no response')
      await this.#merge(response.entries ?? [])
      return response.entries
    }
    const theirs = await exchange([])
    const missing = theirs === undefined ? [] : this.#map.listEntriesMissingFrom(theirs)
    while (missing.length > 0) await exchange(missing.splice(0, STATE_LIMITS.entriesInRequest))
  }

  async #write(key: string, value: string | undefined): Promise<void> {
    const { serf, clock, peers } = this.#deps
    // Skip the check for a deletion, so that a host without a cluster key can still remove the values
    // that it set while it was the only member.
    if (value !== undefined) this.assertCanWrite()
    const saved = this.#commit(this.#map.write(key, value, serf.local().name, clock.wallMs()))
    if (peers.canAsk(SYNC)) this.#antiEntropy.announceNow()
    await saved
  }

  async #merge(entries: readonly StateEntry[]): Promise<void> {
    if (this.#isStopped) return
    const changes = entries.length === 0 ? [] : this.#map.merge(entries, this.#deps.clock.wallMs())
    if (changes.length === 0) return await this.#deps.file.whenWritten()
    this.#antiEntropy.runPass()
    await this.#commit(changes)
  }

  #commit(changes: readonly EntryChange[]): Promise<void> {
    this.#entries = this.#map.entries()
    const saved = this.#save()
    this.#changes.notify(changes)
    return saved
  }

  /**
   * Writes the entries to disk. Never rejects, because a full disk must not prevent an operator from
   * draining a server.
   */
  async #save(): Promise<void> {
    const { file, log } = this.#deps
    try {
      await file.write({ entries: [...this.#entries] })
    } catch (failure) {
      log.warn(
        { reason: messageOf(failure) },
        'cannot save the shared state; this agent keeps using it, and will get it from other members after a restart',
      )
    }
  }

  async #stop(): Promise<void> {
    this.#isStopped = true
    this.#antiEntropy.stop()
    await this.#deps.file.whenWritten()
  }
}

async function readSavedState({ file, log }: StateDeps): Promise<SavedState | undefined> {
  return await file.read().catch((failure: unknown) => {
    log.warn(
      { reason: messageOf(failure) },
      'cannot read the shared state; asking other members for it',
    )
    return undefined
  })
}
