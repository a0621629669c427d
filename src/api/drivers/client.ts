import { request } from 'node:http'
import type { KeyReport, NewKey } from '../access.ts'
import { AgentUnreachableError, ApiResponseError, NotFoundError, RefusedError } from '../errors.ts'
import type { HistoryPage, HistoryPools } from '../history.ts'
import type { LogPage } from '../logs.ts'
import type { ApplyReport, GenerationReport, PlanReport } from '../plan.ts'
import type { ReleaseReport } from '../release.ts'
import type { HostReport, ReportMoment, TrafficHistory, Verdict } from '../report.ts'
import type {
  AgentStatus,
  DrainList,
  DrainReport,
  EventPage,
  MemberReport,
  RolloutReport,
} from '../status.ts'
import type { WhyReport } from '../why.ts'
import { answerOf } from './answer.ts'

/** The type of the answer to each request. The comments list the request's parameters. */
export interface ApiResponses {
  'GET /v1/status': AgentStatus
  /** A node that is not a balancer asks the balancers. Without an answer, there is no verdict. */
  'GET /v1/harm': { readonly verdict?: Verdict | undefined }
  /** Parameters: `at` (a time in the last hour), `node`. */
  'GET /v1/report': ReportMoment
  'GET /v1/traffic': TrafficHistory
  'GET /v1/members': { readonly members: readonly MemberReport[] }
  'GET /v1/version': { readonly version: string }
  /** Parameters: `since` (an index), `wait` (ms that the agent waits for an event). */
  'GET /v1/events': EventPage
  /** Parameters: `service`, `user`, `node` (another host). */
  'POST /v1/restart': { readonly restart: 'begun' }
  /** Parameters: `service`, `node`. */
  'GET /v1/rollout': RolloutReport
  /** Parameters: `service`, `user`, `node`. */
  'POST /v1/release': { readonly id: string }
  /** Parameters: `service`, `user`. */
  'POST /v1/planned-release': { readonly id: string }
  /** Parameters: `id`, `after` (a number of lines), `node`. */
  'GET /v1/release': ReleaseReport
  /** Parameters: `id`, `node`. */
  'DELETE /v1/release': { readonly stop: 'begun' }
  /** Parameters: the fields of `DeployProgress`, `node`. */
  'POST /v1/deploy': { readonly stoppedBy?: string | undefined }
  /** Parameters: `service`, `user`, `node`. */
  'DELETE /v1/deploy': { readonly stop: 'begun' }
  /** Parameter: `node`. */
  'GET /v1/host': HostReport
  /** Parameters: `service`, `user`, `node`. */
  'POST /v1/reject': { readonly drain: 'begun' }
  /**
   * Parameters: `server`, `pool`, `user`, `reason`, `force=1`, `wait` (ms that the client
   * waits for the drain).
   */
  'POST /v1/drain': DrainReport
  /** Parameters: `server`, `pool`, `user`. */
  'DELETE /v1/drain': DrainList
  /** Parameters: `server`, `pool`. Without `server`, the answer has all drains. */
  'GET /v1/drains': DrainList
  /** Parameters: `force=1`, `reason`. */
  'POST /v1/leave-check': { readonly leave: 'this node may leave' }
  /**
   * Parameters: `what`, `since`, `until`, `kind`, `limit`, `after`, `before`; or `what`, `at`.
   */
  'GET /v1/history': HistoryPage | HistoryPools
  /**
   * Parameters: `service`, `after` (`next` of the last page), `since`, `last` (a number of lines),
   * `wait` (ms that the agent waits for a line), `node`.
   */
  'GET /v1/logs': LogPage
  /** Parameter: `what` (a name or an address). Without it, the answer is about this node. */
  'GET /v1/why': WhyReport
  /** Parameters: `role`, `user`. */
  'POST /v1/keys': NewKey
  'GET /v1/keys': { readonly keys: readonly KeyReport[] }
  /** Parameters: `which` (an id, a user, or `all`), `user`. */
  'DELETE /v1/keys': { readonly keys: readonly KeyReport[] }
  'GET /v1/plan': PlanReport
  /** Parameters: `plan` (the id of a plan), `dry-run=1`, `reload=1`, `user`. */
  'POST /v1/apply': ApplyReport
  /** Parameters: `to` (the number of a generation), `dry-run=1`, `user`. */
  'POST /v1/rollback': ApplyReport
  'GET /v1/generations': { readonly generations: readonly GenerationReport[] }
  'POST /v1/handover': { readonly handover: 'begun' }
}

/** Time limit for an answer. The parameter `wait` of `/v1/events` must be shorter. */
const ANSWER_MS_MAX = 10_000
/** Maximum length of a path with parameters. The agent accepts 8 KiB, including headers. */
const PATH_BYTES_MAX = 7_000

/**
 * Sends a request to a running agent.
 * @throws AgentUnreachableError, RefusedError, NotFoundError or ApiResponseError
 */
export async function apiRequest<K extends keyof ApiResponses>(
  socketPath: string,
  endpoint: K,
  query: Readonly<Record<string, string>> = {},
  signal?: AbortSignal,
): Promise<ApiResponses[K]> {
  const [method, route] = endpoint.split(' ') as [string, string]
  const path =
    Object.keys(query).length === 0 ? route : `${route}?${new URLSearchParams(query).toString()}`
  if (path.length > PATH_BYTES_MAX) {
    throw new ApiResponseError(414, 'the parameters are too long for the agent; nothing was sent')
  }
  const options = { socketPath, method, path, agent: false, timeout: ANSWER_MS_MAX, signal }
  const { status, body } = await answerOf(request(options)).catch((cause: unknown) => {
    throw new AgentUnreachableError(socketPath, { cause })
  })
  if (status === 200) return body as ApiResponses[K]
  throw toError(status, (body as { error?: string }).error ?? 'the agent refused the request')
}

function toError(status: number, message: string): Error {
  if (status === 409) return new RefusedError(message)
  return status === 404 ? new NotFoundError(message) : new ApiResponseError(status, message)
}
