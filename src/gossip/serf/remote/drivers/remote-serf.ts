import {
  type Address,
  backoffMs,
  deferred,
  type Deps,
  formatAddress,
  Listeners,
  messageOf,
  sleep,
  type Timer,
} from '../../../../base/tools/index.ts'
import type { JoinResult } from '../../../memberlist/index.ts'
import type { QueryAnswer } from '../../effects.ts'
import type {
  GossipBackend,
  JoinOptions,
  QueryParams,
  SerfState,
  SerfAlert,
} from '../../gossip-backend.ts'
import { SerfNameError, SerfStateError } from '../../errors.ts'
import type { SerfEvent } from '../../events.ts'
import type { SerfMember } from '../../member.ts'
import { MemberView } from '../member-view.ts'
import { RpcRefusedError } from '../../rpc/errors.ts'
import type { Tags } from '../../tags.ts'
import { connectRpc, type RpcClient, type RpcEventRecord } from '../../rpc/drivers/client.ts'

interface RemoteSerfConfig {
  /** RPC address of the Serf agent on this host. Serf's default is 127.0.0.1:7373. */
  readonly rpc: Address
  readonly authKey?: string | undefined
  /** The name that the Serf agent must have. Undefined if any is allowed. */
  readonly name?: string | undefined
  /** Muster's tags. Serf also keeps its own, such as those of `serf agent -tag`. */
  readonly tags: Tags
}

/**
 * The name of the user event with which a node announces that its tags have changed. Serf's own event
 * for the change would arrive 1.1 s later.
 */
const TAGS_CHANGED_EVENT = 'muster-look'
/**
 * The delays after `TAGS_CHANGED_EVENT` at which the member list is read. Several reads are needed,
 * because the new tags can arrive after the event.
 */
const READ_DELAYS_MS = [0, 30, 90, 200, 500] as const
/** The members are also read at this interval, since some changes have no event. */
const POLL_MS = 1_000
const CONNECT_TIMEOUT_MS = 5_000
const RETRY_BACKOFF = { minMs: 100, maxMs: 5_000 }
/**
 * The timeout that is assumed for every received query, because RPC does not report a query's real
 * timeout.
 */
const QUERY_TIMEOUT_MS = 15_000

/**
 * Uses the real Serf agent on this host over RPC. Resolves when this agent answers. If the
 * connection is lost later, the last known members stay in use. When the agent answers again,
 * listeners get the events that they have missed.
 * @throws SerfNameError if the agent's name is not `config.name`
 * @throws SerfStateError or the signal's reason after an abort
 */
export async function startRemoteSerf(
  config: RemoteSerfConfig,
  deps: Omit<Deps, 'random'>,
  signal?: AbortSignal,
): Promise<RemoteSerf> {
  const serf = new RemoteSerf(config, deps)
  const onAbort = () => void serf.stop()
  signal?.addEventListener('abort', onAbort, { once: true })
  try {
    signal?.throwIfAborted()
    await serf.connected()
    signal?.throwIfAborted()
    return serf
  } catch (failure) {
    await serf.stop()
    throw failure
  } finally {
    signal?.removeEventListener('abort', onAbort)
  }
}

class RemoteSerf implements GossipBackend {
  readonly coalescesEvents = true
  readonly #config: RemoteSerfConfig
  readonly #deps: Omit<Deps, 'random'>
  readonly #view = new MemberView()
  readonly #events: Listeners<SerfEvent>
  readonly #changes: Listeners
  readonly #stopping = new AbortController()
  readonly #timers = new Set<Timer>()
  readonly #loopEnded: Promise<void>
  /** Resolves when the members have been read for the first time. */
  readonly #connected = deferred()
  /** The connection that delivers events. Undefined while Serf does not answer. */
  #client: RpcClient | undefined
  #isReadingMembers = false
  #mustReadAgain = false
  #name: string | undefined
  #stats: Record<string, string> = {}
  /** The tags that Muster has set, without Serf's own. */
  #tags: Tags
  /**
   * The names of all tags that Muster has set since its start. If one of these tags is no longer in
   * `#tags`, it must be removed from Serf.
   */
  readonly #tagNames: Set<string>
  #state: SerfState = 'alive'

  constructor(config: RemoteSerfConfig, deps: Omit<Deps, 'random'>) {
    this.#config = config
    this.#deps = deps
    this.#name = config.name
    this.#tags = config.tags
    this.#events = new Listeners('events', deps.log)
    this.#changes = new Listeners('changes', deps.log)
    this.#tagNames = new Set(Object.keys(config.tags))
    this.#connected.promise.catch(() => undefined) // the caller of `connected` handles the error
    this.#loopEnded = this.#stayConnected()
  }

  connected(): Promise<void> {
    return this.#connected.promise
  }

  state(): SerfState {
    return this.#state
  }

  local(): SerfMember {
    const self = this.#view.get(this.#name ?? '')
    if (self === undefined) throw new SerfStateError('the agent is not in its own member list')
    return self
  }

  members(): SerfMember[] {
    return this.#view.all()
  }

  tags(): Record<string, string> {
    return { ...this.local().tags }
  }

  stats(): Record<string, string> {
    return { ...this.#stats }
  }

  alerts(): SerfAlert[] {
    if (this.#client !== undefined) return []
    return [{ code: 'serf-silent', address: formatAddress(this.#config.rpc) }]
  }

  onEvent(listener: (event: SerfEvent) => void): () => void {
    return this.#events.add(listener)
  }

  onChange(listener: () => void): () => void {
    return this.#changes.add(listener)
  }

  async join(addresses: readonly string[], options: JoinOptions = {}): Promise<JoinResult> {
    try {
      const contacted = await this.#request(client =>
        client.join(addresses, options.ignoreOldEvents !== true),
      )
      this.#readSoon()
      return { contacted, errors: [] }
    } catch (error) {
      if (!(error instanceof RpcRefusedError)) throw error
      return { contacted: 0, errors: addresses.map(address => ({ address, error })) }
    }
  }

  /** Removes Muster's tags, which list this node's endpoints. Serf stays in the cluster. */
  async leave(): Promise<void> {
    if (this.#state !== 'alive') return
    await this.setTags({})
    this.#state = 'left'
  }

  async forceLeave(name: string, prune = false): Promise<void> {
    await this.#request(client => client.forceLeave(name, prune))
    this.#readSoon()
  }

  /**
   * Replaces Muster's tags. The Serf agent's own tags stay.
   * @throws RpcRefusedError if all tags together exceed 512 bytes
   */
  async setTags(tags: Tags): Promise<void> {
    this.#tags = { ...tags }
    for (const name of Object.keys(tags)) this.#tagNames.add(name)
    const self = this.local().name
    const sent = this.#sendTags() // Serf changes the tags at once, but answers seconds later
    this.#readUntilChanged(self)
    await Promise.all([sent, this.userEvent(TAGS_CHANGED_EVENT, Buffer.from(self), false)])
    this.#readSoon()
  }

  async userEvent(name: string, payload: Uint8Array, coalesce = true): Promise<void> {
    await this.#request(client => client.event(name, payload, coalesce))
  }

  async query(params: QueryParams): Promise<AsyncIterable<QueryAnswer>> {
    const client = await this.#connect()
    try {
      return closeAfter(await client.query(params), client)
    } catch (failure) {
      client.close()
      throw failure
    }
  }

  async stop(): Promise<void> {
    this.#state = 'shutdown'
    this.#stopping.abort(new SerfStateError('stopped'))
    for (const timer of this.#timers) timer.cancel()
    this.#client?.close()
    await this.#loopEnded
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop()
  }

  #connect(): Promise<RpcClient> {
    const { rpc, authKey = '' } = this.#config
    const options = { authKey, timeoutMs: CONNECT_TIMEOUT_MS, clock: this.#deps.clock }
    return connectRpc(rpc, options, this.#stopping.signal)
  }

  /**
   * Sends a request over a new connection. A shared connection would be slow, because Serf performs the
   * requests of one connection one after the other.
   */
  async #request<T>(send: (client: RpcClient) => Promise<T>): Promise<T> {
    using client = await this.#connect()
    return await send(client)
  }

  /** Handles Serf's events. Connects again after every failure, until `stop`. */
  async #stayConnected(): Promise<void> {
    const { signal } = this.#stopping
    let pauses = 0
    let lastWarning: string | undefined
    const rpc = formatAddress(this.#config.rpc)
    while (!signal.aborted) {
      try {
        using client = await this.#connect()
        await this.#checkName(client)
        if (lastWarning !== undefined) this.#deps.log.info({ rpc }, 'the Serf agent answers again')
        lastWarning = undefined
        pauses = 0
        await this.#handleEvents(client)
      } catch (failure) {
        if (failure instanceof SerfNameError) this.#connected.reject(failure)
        const fault = failure instanceof SerfNameError ? 'has another name' : 'does not answer'
        const warning = `the Serf agent ${fault}; trying again, using the last known members meanwhile`
        if (!signal.aborted && warning !== lastWarning)
          this.#deps.log.warn({ rpc, reason: messageOf(failure) }, warning)
        lastWarning = warning
      }
      const pauseMs = backoffMs(RETRY_BACKOFF, pauses++)
      await sleep(this.#deps.clock, pauseMs, signal).catch(() => undefined) // an abort ends the loop
    }
    this.#connected.reject(new SerfStateError('stopped before the Serf agent answered'))
  }

  /**
   * Checks that the Serf agent has the configured name. If none is configured, it must keep
   * the name that it had at the first connection.
   */
  async #checkName(client: RpcClient): Promise<void> {
    const stats = await client.stats()
    const name = stats['agent']?.['name'] ?? ''
    this.#name ??= name
    if (this.#name !== name) throw new SerfNameError(name, this.#name)
    this.#stats = stats['serf'] ?? {}
  }

  async #handleEvents(client: RpcClient): Promise<void> {
    this.#client = client
    try {
      const events = await client.events() // before the members are read, so that no event is missed
      await this.#restore(client)
      this.#connected.resolve()
      this.#poll()
      for await (const event of events) this.#handle(event, client)
    } finally {
      this.#client = undefined
      for (const timer of this.#timers) timer.cancel()
      this.#timers.clear()
    }
  }

  /**
   * Sets Muster's tags again if a restart of Serf has removed them. Delivers the events that
   * listeners missed while there was no connection.
   */
  async #restore(client: RpcClient): Promise<void> {
    await this.#readMembers(client)
    const { tags } = this.local()
    const mustSetTags = [...this.#tagNames].some(name => tags[name] !== this.#tags[name])
    if (mustSetTags) {
      await this.#sendTags()
      await this.#readMembers(client)
    }
    for (const event of this.#view.takeMissedEvents()) this.#events.notify(event)
  }

  #sendTags(): Promise<void> {
    const removed = [...this.#tagNames].filter(name => !Object.hasOwn(this.#tags, name))
    return this.#request(client => client.tags(this.#tags, removed))
  }

  #handle(record: RpcEventRecord, client: RpcClient): void {
    if (record.kind === 'user' && record.name === TAGS_CHANGED_EVENT) {
      this.#readUntilChanged(Buffer.from(record.payload).toString())
    } else if (record.kind === 'user') {
      const { name, payload, ltime } = record
      // `coalesce` is false, because Serf has already coalesced the events.
      this.#events.notify({ kind: 'user', name, payload, ltime, coalesce: false })
    } else if (record.kind === 'query') {
      const { name, payload, ltime, handle } = record
      const deadlineMs = this.#deps.clock.nowMs() + QUERY_TIMEOUT_MS
      const respond = (answer: Uint8Array) => client.respond(handle, answer)
      const query = { name, payload, ltime, id: handle, sourceNode: '', deadlineMs, respond }
      this.#events.notify({ kind: 'query', ...query })
    } else {
      for (const event of this.#view.takeUndelivered(record)) this.#events.notify(event)
      this.#readSoon()
    }
  }

  #poll(): void {
    this.#readSoon()
    this.#schedule(POLL_MS, () => this.#poll())
  }

  /** Reads the members several times, until the member `name` has changed. */
  #readUntilChanged(name: string): void {
    const before = this.#view.get(name)
    for (const afterMs of READ_DELAYS_MS) {
      this.#schedule(afterMs, () => {
        if (this.#view.get(name) === before) this.#readSoon()
      })
    }
  }

  /** Calls `action` after the delay, unless the connection is lost meanwhile. */
  #schedule(delayMs: number, action: () => void): void {
    if (this.#client === undefined) return
    const timer = this.#deps.clock.after(delayMs, () => {
      this.#timers.delete(timer)
      action()
    })
    this.#timers.add(timer)
  }

  /** Reads the members. If a read is already running, another one follows. */
  #readSoon(): void {
    this.#mustReadAgain = true
    if (!this.#isReadingMembers) void this.#readWhileNeeded()
  }

  async #readWhileNeeded(): Promise<void> {
    this.#isReadingMembers = true
    while (this.#mustReadAgain && this.#client !== undefined) {
      this.#mustReadAgain = false
      try {
        await this.#readMembers(this.#client)
      } catch (failure) {
        this.#deps.log.debug({ reason: messageOf(failure) }, 'could not read the members')
      }
    }
    this.#isReadingMembers = false
  }

  async #readMembers(client: RpcClient): Promise<void> {
    if (this.#view.update(await client.members())) this.#changes.notify()
  }
}

async function* closeAfter(
  answers: AsyncIterable<QueryAnswer>,
  client: RpcClient,
): AsyncGenerator<QueryAnswer> {
  try {
    yield* answers
  } finally {
    client.close()
  }
}
