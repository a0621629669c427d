/**
 * Implements maintenance mode, in which all load balancers respond to a pool's clients with a
 * maintenance page. The pool's servers are not affected.
 */
import * as z from 'zod'
import type { EventLog } from '../../base/event-log/index.ts'
import {
  type Clock,
  JobQueue,
  joinNames,
  messageOf,
  type Scope,
  shell,
  type Timer,
} from '../../base/tools/index.ts'
import { type Handlers, NotFoundError, RefusedError, type RequestOf } from '../../cluster/api/index.ts'
import type { Peers } from '../../cluster/peers/index.ts'
import type { SharedState, Table } from '../../cluster/state/index.ts'
import { getApplicationPrefix, isBalancer } from '../../cluster/tags/tags.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import type { Balancer, MaintenancePages } from '../haproxy/index.ts'
import type { BalancerAlert } from '../haproxy/sentences.ts'
import { runAndRecordCommand } from './commands.ts'
import { oneLine } from './drains.ts'
import type { MaintenanceResult, OwnMaintenance } from './responses.ts'

export const StoredMaintenance = z.object({ by: oneLine, message: oneLine.optional() })

interface MaintenanceDeps {
  readonly clock: Clock
  readonly serf: Pick<Serf, 'members'>
  readonly peers: Pick<Peers, 'askEach'>
  readonly state: SharedState
  readonly eventLog: Pick<EventLog, 'append'>
}

type MaintenanceRequest = RequestOf<'POST /internal/maintenance'>
type LocalBalancer = Pick<Balancer, 'setMaintenance' | 'httpPools' | 'supportsMaintenanceMode'>

/**
 * While a pool is in maintenance mode, a load balancer reapplies the setting at this interval, because
 * HAProxy may have been down or a pool may be new.
 */
const REPEAT_MS = 5_000
const REQUEST_OPTIONS = { timeoutMs: 10_000 }

/**
 * Tracks which pools are in maintenance mode. They are stored in a table of the shared state, so every
 * node knows all of them.
 */
export class Maintenance {
  readonly #deps: MaintenanceDeps
  readonly #table: Table<z.output<typeof StoredMaintenance>>
  readonly #updates = new JobQueue()
  #balancer: LocalBalancer | undefined
  #timer: Timer | undefined

  constructor(deps: MaintenanceDeps) {
    this.#deps = deps
    this.#table = deps.state.table('maintenance', StoredMaintenance)
  }

  pages(): MaintenancePages {
    return new Map(this.#table.entries().map(({ name, value }) => [name, value.message]))
  }

  /** Applies changes of maintenance mode to this node's load balancer, until the scope ends. */
  keepBalancerUpdated(balancer: LocalBalancer, scope: Scope): void {
    this.#balancer = balancer
    scope.defer(
      this.#table.onChange(([change]) => void this.#updateHaproxy(change?.after?.by ?? change?.writer)),
    )
    scope.defer(() => {
      this.#balancer = undefined
      this.#timer?.cancel()
    })
    void this.#updateHaproxy()
  }

  alerts(): BalancerAlert[] {
    return this.#table
      .entries()
      .filter(({ name }) => this.#balancer?.supportsMaintenanceMode(name))
      .map(({ name: pool, value: { by } }) => ({ code: 'maintenance', pool, by }))
  }

  handlers(): Partial<Handlers> {
    return {
      'POST /internal/maintenance': request => {
        const { isOn, name, user } = request
        const command = shell`maintenance ${[isOn ? 'on' : 'off', ...(name === undefined ? [] : [name])]}`
        return runAndRecordCommand(this.#deps, command, { user }, () => this.#setMode(request))
      },
      'GET /internal/own-maintenance': ({ name }) => this.#reportLocalState(name),
    }
  }

  /**
   * Turns maintenance mode on or off in the shared state, and waits for each load balancer to apply the
   * change.
   * @throws NotFoundError, RefusedError, or the errors that `Table.set` throws.
   */
  async #setMode({
    isOn = false,
    name,
    message,
    user,
  }: MaintenanceRequest): Promise<MaintenanceResult> {
    const { serf, peers, state } = this.#deps
    state.assertCanWrite()
    const balancers = serf.members().filter(({ status, tags }) => status !== 'left' && isBalancer(tags))
    const alive = balancers.filter(({ status }) => status === 'alive').map(member => member.name)
    const ask = () => peers.askEach(alive, 'GET /internal/own-maintenance', { name }, REQUEST_OPTIONS)
    const before = [...(await ask()).responses.values()]
    if (before.length === 0) throw new RefusedError('no load balancer answered; nothing was changed')
    const known = before.flatMap(({ pools }) => pools.map(({ pool }) => pool))
    // When turning maintenance mode off, also include the pools that are listed in the shared state,
    // because a pool that no longer exists can still be listed there.
    const stored = isOn ? [] : [...this.pages().keys()].filter(pool => isPoolSelected(pool, name))
    const pools = [...new Set([...known, ...stored])].sort()
    if (pools.length === 0)
      throw new NotFoundError(
        'no load balancer has a pool or application with that name; to see the valid names, run muster status',
      )
    if (name === undefined && pools.length > 1)
      throw new RefusedError(
        `specify an application, or one of the pools ${joinNames(pools)}; nothing was changed`,
      )
    for (const pool of pools)
      await (isOn ? this.#table.set(pool, { by: user, message }) : this.#table.delete(pool))
    await state.syncWith(alive)
    const { responses, failures } = await ask()
    const missing = balancers.flatMap(({ name: balancer }) => {
      const response = responses.get(balancer)
      const reason = response
        ? findNotAppliedReason(response, isOn)
        : (failures.get(balancer)?.message ?? 'the request failed')
      return reason === undefined ? [] : { balancer, reason }
    })
    return { pools, missing }
  }

  async #reportLocalState(name: string | undefined): Promise<OwnMaintenance> {
    const problem = await this.#updateHaproxy()
    const all = this.#balancer?.httpPools() ?? []
    const pools = all
      .filter(pool => isPoolSelected(pool, name))
      .map(pool => ({
        pool,
        isOn: this.#table.get(pool) !== undefined,
        hasLines: this.#balancer?.supportsMaintenanceMode(pool) === true,
      }))
    return { pools, problem }
  }

  /**
   * Sends HAProxy the pools that are in maintenance mode. Never throws.
   * @returns The error message if the update failed, or otherwise undefined.
   */
  #updateHaproxy(actor = 'muster'): Promise<string | undefined> {
    return this.#updates.run(async () => {
      const author = { actor, causes: [{ what: 'maintenance mode was turned on or off' }] }
      const problem = await this.#balancer
        ?.setMaintenance(this.pages(), author)
        .then(() => undefined, messageOf)
      this.#timer?.cancel()
      if (this.#balancer !== undefined && (problem !== undefined || this.pages().size > 0))
        this.#timer = this.#deps.clock.after(REPEAT_MS, () => void this.#updateHaproxy())
      return problem
    })
  }
}

/**
 * Returns true if `name` selects the pool.
 * @param name The name of a pool or an application. Undefined selects all pools.
 */
function isPoolSelected(pool: string, name: string | undefined): boolean {
  return [undefined, pool, getApplicationPrefix(pool)].includes(name)
}

/**
 * Returns the reason why a load balancer hasn't applied the requested maintenance mode, or undefined if
 * it has.
 */
function findNotAppliedReason({ pools, problem }: OwnMaintenance, isOn: boolean): string | undefined {
  if (pools.some(pool => pool.isOn !== isOn)) return 'the change has not reached it yet'
  const lacking = isOn ? pools.find(({ hasLines }) => !hasLines) : undefined
  return lacking
    ? `its template is missing protectionLines in the backends of ${lacking.pool}`
    : problem
}
