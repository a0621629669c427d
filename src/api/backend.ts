import { VERSION } from '../base/index.ts'
import type {
  AgentStatus,
  ApplyReport,
  DrainList,
  DrainReport,
  EventPage,
  GenerationReport,
  HistoryPage,
  HistoryPools,
  HistoryRecord,
  HostReport,
  KeyReport,
  LogPage,
  MemberReport,
  NewKey,
  PlanReport,
  ReleaseReport,
  Role,
  RolloutReport,
  SharedCertificates,
  ReportEvent,
  ReportMoment,
  TrafficHistory,
  UndoneDrains,
  Verdict,
  WhyReport,
} from './answers/index.ts'
import type { AnswerOf, Handlers, RawAnswer, RawRequest, RequestOf } from './endpoints.ts'
import { metricsText } from './metrics.ts'

export type DeployEnd = NonNullable<RequestOf<'POST /v1/deploy'>['end']>

/** Provides the data for the API's answers, and carries out the requested commands. */
export interface ApiBackend {
  /** The name of this node. */
  readonly node: string
  /** Handlers that the parts of the agent provide themselves. */
  readonly handlers?: Partial<Handlers>
  /**
   * Sends a request to another node's agent.
   * @returns the answer as it came
   * @throws NotFoundError, RefusedError, PeerUnreachableError
   */
  askNode(node: string, request: RawRequest): Promise<RawAnswer>
  readonly configuring: ConfigurationCommands
  readonly keys: KeyCommands
  /**
   * Waits for events.
   * @param since returns events after this index; undefined: only new events
   * @param waitMs maximum wait for the first event
   */
  events(since: number | undefined, waitMs: number): Promise<EventPage>
  status(): Promise<AgentStatus>
  /** Undefined if this node is not a balancer. */
  readonly reporter?: ReportBackend | undefined
  /** The headline of the site. Undefined if this node is not a balancer, and no balancer answers. */
  verdict(): Promise<Verdict | undefined>
  members(): Promise<readonly MemberReport[]>
  /** Returns records of the journal. If `query.at` is set, returns the pools at that time. */
  history(query: HistoryQuery): Promise<HistoryPage | HistoryPools>
  /** @throws NotFoundError if there is no such service */
  logs(query: LogQuery): Promise<LogPage>
  /**
   * Explains the state of a server, service, pool or member.
   * @param subject undefined: this node and all that it knows
   * @throws NotFoundError if the subject is unknown
   */
  why(subject: string | undefined): Promise<WhyReport>
  /**
   * Begins to replace the running instance of a service of this host.
   * @throws NotFoundError
   */
  restart(request: { readonly service: string; readonly user?: string | undefined }): Promise<void>
  /** @throws NotFoundError */
  rollout(service: string): Promise<RolloutReport>
  readonly deploys: DeployCommands
  readonly releases: ReleaseCommands
  /** Measures what this host and its services use. */
  host(): Promise<HostReport>
  /** Routes and pools that the labels of this host's containers ask for. Undefined: not known yet. */
  routes(): AnswerOf<'GET /v1/routes'>['routes']
  /** Returns the certificates with their private keys, for the balancer at this address. */
  certificates(ip: string): SharedCertificates | undefined
  /** Drains the running instances of a service until they are replaced. @throws NotFoundError, RefusedError */
  reject(request: { readonly service: string; readonly user?: string | undefined }): Promise<void>
  /** @throws RefusedError, NotFoundError */
  drain(request: DrainRequest): Promise<DrainReport>
  /** @throws NotFoundError */
  undrain(request: Pick<DrainRequest, 'server' | 'pool' | 'user'>): Promise<UndoneDrains>
  drains(target: Pick<DrainRequest, 'server' | 'pool'> | undefined): Promise<DrainList>
  /** @throws RefusedError if a pool needs this node's servers or has no other balancer */
  assertMayLeave(request: Pick<DrainRequest, 'force' | 'reason'>): Promise<void>
  /**
   * Ends the agent without leaving the cluster. Services and HAProxy keep running. Resolves
   * before the agent has ended, so that the answer can still be sent.
   */
  handover(): Promise<void>
}

export interface DrainRequest {
  readonly server: string
  readonly pool?: string | undefined
  /** The operator's user name on the system. */
  readonly user?: string | undefined
  readonly reason?: string | undefined
  /** Drains the server even if too few servers are left. Needs a reason. */
  readonly force: boolean
  /** Maximum time that the operator's command waits. */
  readonly waitMs?: number | undefined
}

export interface KeyCommands {
  /** @throws RefusedError if the key could be used nowhere */
  add(role: Role, user: string): Promise<NewKey>
  list(): readonly KeyReport[]
  /** @param which an id, a user, or `all`. @throws NotFoundError */
  revoke(which: string, user: string): Promise<readonly KeyReport[]>
}

/** Provides the data of the site. Only balancers have it. */
export interface ReportBackend {
  /** @param atMs default: now. @throws NotFoundError if nothing is known of that time */
  moment(atMs?: number): Promise<ReportMoment>
  traffic(): TrafficHistory
  /** Calls `listener` at once with `site`, then with each event. @returns a function that ends this */
  watch(listener: (event: ReportEvent) => void): () => void
}

/** The parameters of `POST /v1/deploy`. */
export interface DeployProgress {
  /** A random text that tells two deploys of one service apart. */
  readonly id: string
  readonly service: string
  readonly user: string
  /** Numbers of hosts. */
  readonly done: number
  readonly total: number
  /** The hosts that restart now, as a text for people. */
  readonly now: string
  /** The person who has stopped the deploy, perhaps on another balancer. */
  readonly stoppedBy?: string | undefined
  readonly end?: DeployEnd | undefined
}

export interface DeployCommands {
  /** @returns who has stopped the deploy. @throws RefusedError if too many deploys run */
  report(progress: DeployProgress): Pick<DeployProgress, 'stoppedBy'>
  /** Lets the current hosts finish, and no other host begin. @throws NotFoundError */
  stop(service: string, user?: string): void
}

export interface ReleaseRequest {
  readonly service: string
  readonly user?: string | undefined
}

export interface ReleaseCommands {
  /**
   * @param from `files`: with the configuration that `apply` would put in force
   * @throws NotFoundError; RefusedError if the service has no such command, or if it runs already
   */
  begin(request: ReleaseRequest, from: 'in-force' | 'files'): { readonly id: string }
  /** @throws NotFoundError if this agent has not begun that run */
  report(id: string, after: number): ReleaseReport
  /** @throws NotFoundError */
  stop(id: string): void
}

/** Selects records of the journal. Times are Unix times in ms. */
export interface HistoryQuery {
  /** Asks for the pools at this time, not for records. Fields except `subject` are ignored. */
  readonly at?: number | undefined
  readonly sinceMs?: number | undefined
  readonly untilMs?: number | undefined
  readonly kinds?: readonly HistoryRecord['kind'][] | undefined
  /** A name or an address. In the URL: `what`. */
  readonly subject?: string | undefined
  readonly limit?: number | undefined
  /** Asks for the oldest records after this index, instead of the newest records. */
  readonly after?: number | undefined
  /** Asks only for records before this index. */
  readonly before?: number | undefined
}

/** Selects lines that the services of a node have written. */
export interface LogQuery {
  /** Default: all services. */
  readonly service?: string | undefined
  /** The value `next` of a page, to get the lines after it. Then `sinceMs` and `last` are ignored. */
  readonly after?: string | undefined
  readonly sinceMs?: number | undefined
  /** Begins with the newest lines, at most so many. Default: with the oldest line. */
  readonly last?: number | undefined
  /** How long to wait for a line if there is none. */
  readonly waitMs: number
}

export interface ApplyQuery {
  readonly user?: string | undefined
  /** The id of a plan. Nothing is applied if the changes are no longer the same. */
  readonly plan?: string | undefined
  readonly dryRun: boolean
  /** Reloads HAProxy even if nothing differs. */
  readonly reload?: boolean
}

export interface ConfigurationCommands {
  plan(): Promise<PlanReport>
  apply(query: ApplyQuery): Promise<ApplyReport>
  rollback(query: ApplyQuery & { readonly to?: number | undefined }): Promise<ApplyReport>
  generations(): readonly GenerationReport[]
}

/** Returns the handler of each route that this agent answers. */
export function handlersOf(backend: ApiBackend): Partial<Handlers> {
  const { reporter, keys, releases, deploys, configuring } = backend
  return {
    'GET /v1/version': () => ({ version: VERSION }),
    'GET /v1/status': () => backend.status(),
    'GET /v1/host': () => backend.host(),
    'GET /v1/members': async () => ({ members: await backend.members() }),
    'GET /v1/events': ({ since, wait = 0 }) => backend.events(since, wait),
    'GET /v1/logs': ({ since, wait = 0, ...query }) =>
      backend.logs({ ...query, sinceMs: since, waitMs: wait }),
    'GET /v1/history': ({ what, since, until, kind, ...query }) =>
      backend.history({ ...query, subject: what, sinceMs: since, untilMs: until, kinds: kind }),
    'GET /v1/why': ({ what }) => backend.why(what),
    'GET /v1/harm': async () => ({ verdict: await backend.verdict() }),
    ...(reporter && {
      'GET /v1/report': ({ at }) => reporter.moment(at),
      'GET /v1/traffic': () => reporter.traffic(),
      'GET /v1/stream': () => listener => reporter.watch(listener),
      'GET /metrics': async () => metricsText(await reporter.moment(), reporter.traffic()),
    }),
    'POST /v1/drain': ({ force = false, wait, ...request }) =>
      backend.drain({ ...request, force, waitMs: wait }),
    'DELETE /v1/drain': request => backend.undrain(request),
    'GET /v1/drains': ({ server, pool }) =>
      backend.drains(server === undefined ? undefined : { server, pool }),
    'POST /v1/leave-check': async ({ force = false, reason }) => {
      await backend.assertMayLeave({ force, reason })
      return { leave: 'this node may leave' }
    },
    'POST /v1/restart': async request => {
      await backend.restart(request)
      return { restart: 'begun' }
    },
    'GET /v1/rollout': ({ service }) => backend.rollout(service),
    'POST /v1/reject': async request => {
      await backend.reject(request)
      return { drain: 'begun' }
    },
    'POST /v1/release': request => releases.begin(request, 'in-force'),
    'POST /v1/planned-release': request => releases.begin(request, 'files'),
    'GET /v1/release': ({ id, after = 0 }) => releases.report(id, after),
    'DELETE /v1/release': ({ id }) => {
      releases.stop(id)
      return { stop: 'begun' }
    },
    'POST /v1/deploy': ({ user = 'operator', now = '', ...progress }) =>
      deploys.report({ ...progress, user, now }),
    'DELETE /v1/deploy': ({ service, user }) => {
      deploys.stop(service, user)
      return { stop: 'begun' }
    },
    'GET /v1/plan': () => configuring.plan(),
    'POST /v1/apply': ({ 'dry-run': dryRun = false, reload = false, ...query }) =>
      configuring.apply({ ...query, dryRun, reload }),
    'POST /v1/rollback': ({ 'dry-run': dryRun = false, ...query }) =>
      configuring.rollback({ ...query, dryRun }),
    'GET /v1/generations': () => ({ generations: configuring.generations() }),
    'POST /v1/handover': async () => {
      await backend.handover()
      return { handover: 'begun' }
    },
    'POST /v1/keys': ({ role, user }) => keys.add(role, user),
    'GET /v1/keys': () => ({ keys: keys.list() }),
    'DELETE /v1/keys': async ({ which, user }) => ({ keys: await keys.revoke(which, user) }),
    'GET /v1/routes': () => ({ routes: backend.routes() }),
    'GET /v1/certificates': (_request, { ip = '?' }) => backend.certificates(ip) ?? {},
    ...backend.handlers,
  }
}
