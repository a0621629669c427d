import { createHash } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import type { ReportProvider } from '../../cluster/api/index.ts'
import {
  type Deps,
  formatAddress,
  isLoopback,
  Listeners,
  messageOf,
  quote,
  Scope,
  StateFile,
} from '../../base/tools/index.ts'
import type { BalancerSettings, PassCause } from '../haproxy/index.ts'
import { type PoolLists, findRefusalReason, type WantedServer } from '../pool/index.ts'
import type { ProviderSelection } from '../pool/schema.ts'
import type { PoolContext, Provider, RegistryAccess, ServerList, StartProvider } from './provider.ts'
import type { ProviderAlert } from './sentences.ts'

/** Maps each provider key of `from` to its start function. The compiler reports a missing key. */
export type ProviderStartFunctions = {
  readonly [Name in Exclude<keyof ProviderSelection, 'cluster' | 'loopback'>]: StartProvider<
    NonNullable<ProviderSelection[Name]>
  >
}

export interface PoolProvidersDeps extends Deps, Pick<PoolContext, 'findTrustProblem'> {
  readonly access: RegistryAccess
  readonly starters: ProviderStartFunctions
  /**
   * This node's address in the cluster. If it is a loopback address, the whole cluster runs on one
   * machine.
   */
  readonly ip: string
  /** The file in which the last lists are saved, so that they survive a restart of the agent. */
  readonly path: string
}

/** The configuration of one provider for one pool. It comes from one key in the pool's `from`. */
interface ProviderSpec {
  readonly pool: string
  readonly name: string
  readonly from: unknown
  readonly port: number
  readonly usesTls: boolean
  /**
   * The whole `providers` section of the settings. Any change to it restarts the provider. Comparing
   * only this provider's part wouldn't be enough, because `consul` also uses the settings of `nomad`.
   */
  readonly access: unknown
  readonly allowsLoopback: boolean
}

interface RunningProvider {
  readonly spec: ProviderSpec
  readonly provider: Provider
  readonly scope: Scope
  /** The provider's last list, which stays in effect until the provider delivers a new one. */
  last: ServerList
  /** True if the provider has returned a list at least once since it started. */
  hasAnswered: boolean
  unknown: { readonly problem: string; readonly sinceMs: number } | undefined
}

/** The maximum number of entries that an alert lists. */
const NAMED_MAX = 5
/**
 * The providers that may list loopback addresses, because their lists are written by this host's
 * operator.
 */
const LOCAL_PROVIDERS = ['file', 'command']
const LOOPBACK_REFUSAL =
  'its address is the load balancer\'s own loopback address. If that is intended, add loopback: true to the pool\'s "from" setting'

const SavedServers = z.array(
  z.object({
    pool: z.string(),
    name: z.string(),
    host: z.string(),
    ip: z.string(),
    port: z.number(),
    weight: z.number(),
    state: z.enum(['ready', 'draining']),
    drain: z
      .object({ code: z.literal('list-drains'), list: z.string(), why: z.string() })
      .exactOptional(),
    isBackup: z.boolean().exactOptional(),
    liveness: z.enum(['alive', 'failed']),
    source: z.object({ provider: z.string(), list: z.string() }),
  }),
)

/**
 * The contents of the state file. `origins` records which configuration each saved list came from, as a
 * hash from `hashProviderSpec`.
 */
export const Saved = z.object({ servers: SavedServers, origins: z.array(z.string()) })

/**
 * Runs the providers that pools specify in `from`. Each provider's last list is kept in memory and on
 * disk, so that a failing provider doesn't take any server out of rotation.
 */
export class PoolProviders implements AsyncDisposable {
  readonly #deps: PoolProvidersDeps
  readonly #file: StateFile<{ servers: readonly WantedServer[]; origins: readonly string[] }>
  readonly #changes: Listeners<readonly PassCause[]>
  /** The providers that the configuration asks for. They may still be starting. */
  #specs: readonly ProviderSpec[] = []
  #running: readonly RunningProvider[] = []
  #poolsWithoutCluster: ReadonlySet<string> = new Set()
  /** The servers that are saved in the state file. */
  #saved: readonly WantedServer[] = []
  #savedOrigins: readonly string[] = []
  #isStopped = false
  #access: RegistryAccess

  constructor(deps: PoolProvidersDeps) {
    this.#deps = deps
    this.#file = new StateFile(deps.path, Saved)
    this.#access = deps.access
    this.#changes = new Listeners('providers', deps.log)
  }

  /**
   * Loads the lists that were saved before the agent's restart. Call it before `configure`. Never
   * throws.
   */
  async load(): Promise<readonly WantedServer[]> {
    try {
      const saved = await this.#file.read()
      this.#saved = saved?.servers ?? []
      this.#savedOrigins = saved?.origins ?? []
    } catch (failure) {
      const reason = failure instanceof z.ZodError ? 'the file is invalid' : messageOf(failure)
      this.#deps.log.warn(
        { reason },
        'cannot read the saved server lists; HAProxy keeps the servers it has',
      )
    }
    return this.#saved
  }

  /**
   * Starts the providers that were added to the settings, and then stops the providers that were
   * removed. Calls must not overlap.
   */
  async configure({ pools }: BalancerSettings, settings = this.#access.settings): Promise<void> {
    this.#access = { ...this.#access, settings }
    this.#specs = listProviderSpecs(pools, settings)
    this.#poolsWithoutCluster = new Set(
      Object.keys(pools).filter(pool => pools[pool]?.from?.cluster === false),
    )
    const before = this.#running
    const next = await Promise.all(
      this.#specs.map(async spec => this.#findRunning(spec) ?? (await this.#start(spec))),
    )
    this.#running = this.#isStopped ? [] : next
    for (const running of this.#running) this.#updateFromListing(running)
    const isSaved = isDeepStrictEqual(
      [this.servers(), this.#listConfigHashes()],
      [this.#saved, this.#savedOrigins],
    )
    if (!this.#isStopped && !isSaved) this.#save()
    const gone = [...before, ...next].filter(running => !this.#running.includes(running))
    await Promise.all(gone.map(({ scope }) => scope[Symbol.asyncDispose]()))
  }

  onChange(listener: (causes: readonly PassCause[]) => void): () => void {
    return this.#changes.add(listener)
  }

  servers(): WantedServer[] {
    return this.#running.flatMap(({ last }) => last.servers)
  }

  /**
   * Returns, for each pool that has a provider, which of its server lists haven't been read yet and
   * which are failing.
   */
  getListStatusByPool(): Map<string, PoolLists> {
    const lists = new Map<string, PoolLists>()
    for (const spec of this.#specs) {
      const running = this.#findRunning(spec)
      const unread = running?.hasAnswered ? undefined : (running?.provider.source.list ?? spec.name)
      const hasCluster = !this.#poolsWithoutCluster.has(spec.pool)
      const failing = new Map(lists.get(spec.pool)?.failing)
      if (running?.unknown !== undefined)
        failing.set(running.provider.source.list ?? spec.name, running.unknown.sinceMs)
      lists.set(spec.pool, {
        hasCluster,
        unread: lists.get(spec.pool)?.unread ?? unread,
        failing,
      })
    }
    return lists
  }

  /** Returns the running providers of `pool`, or of all pools if `pool` is omitted. */
  providers(pool?: string): Provider[] {
    const running = this.#running.filter(({ spec }) => (pool ?? spec.pool) === spec.pool)
    return running.map(({ provider }) => provider)
  }

  reports(): ReportProvider[] {
    return this.#running.map(({ spec: { pool }, provider: { source }, last, unknown }) => {
      const { servers, refused = [] } = last
      const state = unknown !== undefined ? 'unknown' : refused.length > 0 ? 'incomplete' : 'ok'
      const note = unknown?.problem ?? joinFirstFew(refused, '; ')
      return { name: source.provider, list: source.list, pool, state, servers: servers.length, note }
    })
  }

  alerts(): ProviderAlert[] {
    return this.#running.flatMap(running => this.#buildAlerts(running))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isStopped = true
    const stopping = this.#running.map(({ scope }) => scope[Symbol.asyncDispose]())
    await Promise.all([...stopping, this.#file.whenWritten()])
  }

  #findRunning(spec: ProviderSpec): RunningProvider | undefined {
    return this.#running.find(
      running => running.spec.pool === spec.pool && isDeepStrictEqual(running.spec, spec),
    )
  }

  async #start(spec: ProviderSpec): Promise<RunningProvider> {
    const { clock, random, log, starters, findTrustProblem } = this.#deps
    const { pool, name, from, port, usesTls } = spec
    const lastServers = this.#saved.filter(
      server => server.pool === pool && server.source?.provider === name,
    )
    const isSameList = this.#savedOrigins.includes(hashProviderSpec(spec))
    const scope = new Scope()
    const start = starters[name as keyof ProviderStartFunctions] as StartProvider<unknown>
    const provider = await start(
      from,
      {
        clock,
        random,
        log,
        ...this.#access,
        pool,
        port,
        usesTls,
        lastServers,
        isSameList,
        findTrustProblem,
      },
      scope,
    )
    const last = { servers: lastServers }
    const running: RunningProvider = {
      spec,
      provider,
      scope,
      last,
      hasAnswered: false,
      unknown: undefined,
    }
    const onChange = (causes: readonly PassCause[]) => {
      if (!this.#running.includes(running)) return // `configure` reads this provider's listing later
      this.#updateFromListing(running)
      if (running.unknown === undefined) this.#save()
      this.#changes.notify(causes)
    }
    scope.defer(provider.onChange(onChange))
    return running
  }

  #updateFromListing(running: RunningProvider): void {
    const { clock, log } = this.#deps
    const { provider, unknown, spec } = running
    const about = { pool: spec.pool, list: provider.source.list }
    const listing = provider.list()
    if ('unknown' in listing) {
      const problem = listing.unknown
      if (problem !== unknown?.problem)
        log.warn({ ...about, problem }, 'cannot use a server list; the last good one stays active')
      running.unknown = { problem, sinceMs: unknown?.sinceMs ?? clock.nowMs() }
      return
    }
    const list = validateServerList(listing, provider, spec.allowsLoopback || isLoopback(this.#deps.ip))
    if (unknown !== undefined) log.info(about, 'a server list is usable again')
    if (list.refused.length > 0 && !isDeepStrictEqual(list.refused, running.last.refused))
      log.warn(
        { ...about, entries: joinFirstFew(list.refused, '; ') },
        'some listed servers get no requests',
      )
    running.last = list
    running.hasAnswered = true
    running.unknown = undefined
  }

  #buildAlerts({ spec: { pool }, provider, last, unknown }: RunningProvider): ProviderAlert[] {
    const { list = provider.source.provider } = provider.source
    const { servers, refused = [], ignored = [] } = last
    if (unknown !== undefined) {
      const { problem, sinceMs } = unknown
      const forMs = this.#deps.clock.nowMs() - sinceMs
      return [{ code: 'list-unknown', pool, list, problem, forMs, kept: servers.length }]
    }
    const alerts: ProviderAlert[] = []
    if (refused.length > 0)
      alerts.push({ code: 'list-refused', pool, list, entries: joinFirstFew(refused, '; ') })
    if (ignored.length > 0)
      alerts.push({ code: 'list-ignored', pool, list, entries: joinFirstFew(ignored, ', ') })
    return alerts
  }

  #listConfigHashes(): string[] {
    return this.#running.flatMap(({ spec, hasAnswered }) => {
      const origin = hashProviderSpec(spec)
      return hasAnswered || this.#savedOrigins.includes(origin) ? origin : []
    })
  }

  #save(): void {
    this.#savedOrigins = this.#listConfigHashes()
    const servers = this.servers()
    this.#saved = servers
    this.#file.write({ servers, origins: this.#savedOrigins }).catch((failure: unknown) => {
      const reason = messageOf(failure)
      this.#deps.log.warn({ reason }, 'cannot save the server lists to disk, but they remain in effect')
    })
  }
}

/**
 * Returns an ID for a pool's list, derived from the list's configuration. The ID is a hash, because a
 * command line in `from` may contain a token.
 */
function hashProviderSpec({ pool, name, from }: ProviderSpec): string {
  return createHash('sha256')
    .update(JSON.stringify([pool, name, from]))
    .digest('base64url')
}

function listProviderSpecs(
  pools: BalancerSettings['pools'],
  settings: Readonly<Record<string, unknown>>,
): ProviderSpec[] {
  return Object.entries(pools).flatMap(([pool, { from, port, server_tls }]) =>
    Object.entries<unknown>(from ?? {})
      .filter(([name, value]) => name !== 'cluster' && name !== 'loopback' && value !== undefined)
      .map(([name, value]) => ({
        pool,
        name,
        from: value,
        port,
        usesTls: Boolean(server_tls),
        access: settings,
        allowsLoopback: from?.loopback === true || LOCAL_PROVIDERS.includes(name),
      })),
  )
}

/**
 * Validates a list, and sets `source` on each server. Moves unusable servers to `refused`, and
 * duplicates to `ignored`.
 */
function validateServerList(list: ServerList, { source }: Provider, allowsLoopback: boolean) {
  const servers = new Map<string, WantedServer>()
  const refused = [...(list.refused ?? [])]
  const ignored = [...(list.ignored ?? [])]
  for (const server of list.servers) {
    const address = formatAddress(server)
    const refusal =
      !allowsLoopback && isLoopback(server.ip) ? LOOPBACK_REFUSAL : findRefusalReason(server)
    if (refusal !== undefined) refused.push(`${quote(server.name.slice(0, 64))}: ${refusal}`)
    else if (servers.has(address)) ignored.push(`a second entry for ${address}`)
    // Use `Object.assign`, because with `{ ...server, source }` V8 gives each object its own hidden
    // class, which makes all later steps many times slower.
    else servers.set(address, Object.assign({}, server, { source }))
  }
  return { servers: [...servers.values()], refused, ignored }
}

function joinFirstFew(texts: readonly string[], separator: string): string {
  const more = texts.length > NAMED_MAX ? [`and ${texts.length - NAMED_MAX} more`] : []
  return [...texts.slice(0, NAMED_MAX), ...more].join(separator)
}
