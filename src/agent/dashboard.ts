/**
 * Listens on the dashboard's address and on `api.listen`, and issues the keys that give access to them.
 */
import { join } from 'node:path'
import {
  type ApiBackend,
  ApiListenError,
  type AuditRecord,
  type Handlers,
  isMachineClientRole,
  type NewKey,
  NotFoundError,
  RefusedError,
  type Role,
} from '../cluster/api/index.ts'
import { KeyedApi, Keys } from '../cluster/api/server.ts'
import {
  type Address,
  type Clock,
  formatAddress,
  isContainerMainProcess,
  isRoot,
  describeListenFailure,
  type Log,
  messageOf,
  readRegularFile,
  type Scope,
  shell,
} from '../base/tools/index.ts'
import type { EventLog } from '../base/event-log/index.ts'
import type { Serf } from '../gossip/serf/index.ts'
import type { BalancerWiring } from './balancer/balancer-wiring.ts'
import type { AgentConfig } from '../config/index.ts'
import { listOtherBalancers } from '../cluster/tags/index.ts'

interface DashboardDeps {
  readonly clock: Clock
  readonly log: Log
  readonly eventLog: Pick<EventLog, 'append'>
  readonly backend: () => ApiBackend | undefined
}

/**
 * The dashboard's default ports. An agent that runs as root uses a port below 1024, because a malicious
 * local user could listen on a higher port while the agent is down. Open browser tabs would then send
 * their dashboard keys to that user.
 */
const PORTS = { root: 737, others: 7375 }
const HAPROXY_FILE_BYTES_MAX = 64 * 2 ** 20
const NOT_REVOKED_ON_DISK =
  'the keys were revoked, but the change could not be saved to disk. Delete dashboard-keys.json in state_dir before the agent next starts'
const NOT_SAVED =
  'The key could not be saved, so it will only work until this agent exits. Is the disk full?'

export class Dashboard {
  readonly #config: AgentConfig
  readonly #log: Log
  readonly #keys: Keys
  readonly #api: KeyedApi
  readonly #record: (record: AuditRecord) => void
  /**
   * Resolves to the error from the last attempt to listen on the dashboard's address, or to undefined
   * if the attempt succeeded.
   */
  #listenFailure: Promise<Error | undefined> = Promise.resolve(new Error('not tried yet'))
  #proxySocket: string | undefined

  private constructor(config: AgentConfig, deps: DashboardDeps) {
    this.#config = config
    this.#log = deps.log
    this.#record = record => void deps.eventLog.append({ kind: 'command', ...record })
    this.#keys = new Keys(join(config.state_dir, 'dashboard-keys.json'), deps)
    this.#api = new KeyedApi({ ...deps, keys: this.#keys, record: this.#record })
  }

  /**
   * Loads the keys, and starts listening on `api.listen` and on the dashboard's address.
   * @throws ApiListenError if the agent can't listen on `api.listen`. A failure to listen on the
   *   dashboard's address doesn't throw.
   */
  static async start(config: AgentConfig, deps: DashboardDeps, scope: Scope): Promise<Dashboard> {
    const dashboard = new Dashboard(config, deps)
    await dashboard.#keys.load()
    scope.use(dashboard.#api)
    if (config.api.listen !== undefined) await listenForApi(dashboard.#api, config.api.listen)
    const failure = await dashboard.#listen()
    // Only warn if the address was set explicitly, because several agents on one machine all compete
    // for the default address.
    if (failure !== undefined && config.dashboard.listen !== undefined)
      deps.log.warn(
        { reason: failure.message },
        'cannot listen on the address in dashboard.listen; only the dashboard is affected',
      )
    return dashboard
  }

  /**
   * Opens the socket through which HAProxy serves the dashboard at `dashboard.host`. The load balancer
   * must already have created its directories.
   */
  async listenForHaproxy(): Promise<void> {
    const { dashboard, run_dir } = this.#config
    if (dashboard.host === undefined) return
    const path = (await import('../balancer/haproxy/index.ts')).dashboardSocketPath({ runDir: run_dir })
    try {
      await this.#api.listenForProxy(path, dashboard.host)
      this.#proxySocket = path
    } catch (failure) {
      this.#log.warn(
        { reason: messageOf(failure) },
        'cannot serve the dashboard at dashboard.host; only the dashboard is affected',
      )
    }
  }

  /**
   * Returns the API handlers that create, list and revoke keys. Revocations and new long-lived keys are
   * recorded in the event log. For an operator's login link, only the actions taken with the link are
   * recorded, not its creation.
   */
  handlers(serf: Serf, balancing: BalancerWiring | undefined): Partial<Handlers> {
    const keys = this.#keys
    const record = (actor: string, flags: string) =>
      this.#record({ actor, command: `dashboard ${flags}`, outcome: 'done' })
    return {
      'POST /v1/keys': async ({ role, user }) => {
        const { problems, ...places } = await this.#findAddresses(role, serf, balancing)
        const key = await keys.add(role, user)
        if (role !== 'operator') record(user, role === 'viewer' ? '--view' : '--metrics')
        return {
          ...key,
          ...places,
          ip: serf.local().ip,
          isInContainer: isContainerMainProcess(),
          problems: keys.isSaved ? problems : [...problems, NOT_SAVED],
        }
      },
      'GET /v1/keys': () => ({ keys: keys.list() }),
      'DELETE /v1/keys': async ({ which, user }) => {
        const revoked = await keys.revoke(which)
        if (revoked.length === 0)
          throw new NotFoundError(
            'no key matches this ID or user. To list the keys: muster dashboard --list',
          )
        record(user, shell`--revoke ${which}`)
        if (!keys.isSaved) throw new RefusedError(NOT_REVOKED_ON_DISK)
        return { keys: revoked }
      },
    }
  }

  /**
   * Returns the addresses at which a key with this role can be used. An address on which the agent
   * can't listen is left out, because another program may be listening there, and would receive the
   * secret code in the login link.
   * @throws RefusedError if there is no usable address.
   */
  async #findAddresses(
    role: Role,
    serf: Serf,
    balancing: BalancerWiring | undefined,
  ): Promise<Pick<NewKey, 'address' | 'origin' | 'problems'>> {
    const { api, dashboard } = this.#config
    const isForTraefik = role === 'traefik' && api.traefik !== undefined
    const problems = balancing === undefined && !isForTraefik ? [notBalancerText(serf)] : []
    let dashboardAddress = resolveDashboardAddress(this.#config)
    const failure = await this.#listen()
    if (dashboardAddress !== undefined && failure !== undefined) {
      const cause = `The dashboard cannot listen on ${formatAddress(dashboardAddress)}: ${describeListenFailure(failure, dashboardAddress)}.`
      problems.push(`${cause} Choose another address with dashboard.listen.`)
      dashboardAddress = undefined
    }
    const origin = balancing && (await this.#findPublicOrigin(balancing))
    if (balancing && dashboard.host !== undefined && origin === undefined)
      problems.push(
        `HAProxy does not serve ${dashboard.host}. If you use a custom template, add the two dashboard placeholders shown in docs/guides/dashboard.md.`,
      )
    const address = isMachineClientRole(role)
      ? (api.listen ?? dashboardAddress)
      : (dashboardAddress ?? api.listen)
    if (address !== undefined || origin !== undefined) return { address, origin, problems }
    throw new RefusedError(
      problems.join(' ') || 'The dashboard is disabled, because dashboard.listen is false.',
    )
  }

  /**
   * Returns the dashboard's public HTTPS origin, or undefined if HAProxy's configuration file has no
   * route to the dashboard.
   */
  async #findPublicOrigin(balancing: BalancerWiring): Promise<string | undefined> {
    const { host } = this.#config.dashboard
    if (host === undefined || this.#proxySocket === undefined) return undefined
    const settings = balancing.settings()
    const file = await readRegularFile(settings.config, HAPROXY_FILE_BYTES_MAX).catch(() => '')
    const { DASHBOARD_BACKEND, dashboardOrigin } = await import('../balancer/haproxy/index.ts')
    const isServed =
      file.includes(this.#proxySocket) && file.includes(`use_backend ${DASHBOARD_BACKEND}`)
    return isServed ? dashboardOrigin(host, settings) : undefined
  }

  /**
   * Starts listening on the dashboard's address, unless it is already listening. After a failure, each
   * call tries again, because a port that was in use may have become free.
   * @returns the error if listening failed.
   */
  #listen(): Promise<Error | undefined> {
    const address = resolveDashboardAddress(this.#config)
    const open = () =>
      address &&
      this.#api.listen(address).then(
        () => undefined,
        (error: Error) => error,
      )
    this.#listenFailure = this.#listenFailure.then(failure => failure && open())
    return this.#listenFailure
  }
}

/**
 * Returns the address on which the dashboard listens, or undefined if it has none or the address is the
 * same as `api.listen`.
 */
export function resolveDashboardAddress({
  balancer,
  dashboard: { listen },
  api,
}: AgentConfig): Address | undefined {
  if (balancer === undefined || listen === false) return undefined
  const ip = listen?.ip ?? (isContainerMainProcess() ? '0.0.0.0' : '127.0.0.1')
  const port = listen?.port || (isRoot() ? PORTS.root : PORTS.others)
  return api.listen?.ip === ip && api.listen.port === port ? undefined : { ip, port }
}

async function listenForApi(api: KeyedApi, address: Address): Promise<void> {
  try {
    await api.listen(address)
  } catch (cause) {
    const problem = describeListenFailure(cause as Error, address)
    const text = `api.listen: cannot listen on ${formatAddress(address)}: ${problem}; choose another address`
    throw new ApiListenError(text, { cause })
  }
}

function notBalancerText(serf: Serf): string {
  const names = listOtherBalancers(serf).slice(0, 10).join(', ')
  const advice =
    names === ''
      ? "There is no load balancer in this host's member list."
      : `Run \`muster dashboard\` on: ${names}`
  return `Only load balancers serve the dashboard, and ${serf.local().name} is not one. ${advice}`
}
