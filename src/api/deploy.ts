/** `muster restart --everywhere` drives a deploy, and tells the balancers how far it is. */
import { numberParam, QueryError, textParam } from './query.ts'

/** `interrupted`: by Ctrl-C. `stopped`: by `DELETE /v1/deploy`. */
const DEPLOY_ENDS = ['done', 'failed', 'stopped', 'interrupted'] as const
export type DeployEnd = (typeof DEPLOY_ENDS)[number]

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

const TEXT_CHARACTERS_MAX = 200

/** @throws QueryError */
export function parseDeployProgress(query: URLSearchParams): DeployProgress {
  const text = (name: string) => textParam(query, name)?.slice(0, TEXT_CHARACTERS_MAX)
  const [id, service] = [text('id'), text('service')]
  const [done, total] = [numberParam(query, 'done'), numberParam(query, 'total')]
  if (id === undefined || service === undefined || done === undefined || !total || done > total)
    throw new QueryError('a deploy needs id, service, done and total; done is at most total')
  // An end that only a newer command knows is still an end.
  const end = query.has('end') ? (DEPLOY_ENDS.find(one => one === text('end')) ?? 'failed') : undefined
  const user = text('user') ?? 'operator'
  return { id, service, user, done, total, now: text('now') ?? '', stoppedBy: text('stoppedBy'), end }
}
