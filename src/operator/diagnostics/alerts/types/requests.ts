/** Alerts that this balancer derives from its own requests. `traffic/traffic-watch.ts` raises them. */
import {
  age,
  type AlertType,
  type AlertTypes,
  count,
  has,
  ifKnown,
  is,
  ofPool,
  say,
  shell,
} from '../../../../base/tools/index.ts'
import { checksOnlyPort, poolText, titleOf } from '../cases.ts'
import type { Facts } from '../facts.ts'
import type { RequestAlert, RequestCause } from '../request-alert.ts'

/** For this long after a crash, failed requests are attributed to that crash. */
const CRASH_AGE_MS_MAX = 15_000

const CAUSES: Readonly<Record<RequestCause['code'], (cause: RequestCause) => string>> = {
  'request-crashes': ({ requests, pool }) =>
    say`${requests} may crash the servers of pool ${pool}: twice, a server closed the connection without a response. Muster does not retry such a request for ten minutes`,
  'request-timed-out': ({ requests, tookMs, pool }) =>
    say`${requests} got no response in ${age(tookMs)}, so the client got a 504. If the application needs longer, raise balancer.pools.${pool}.timeouts.server`,
  'response-timed-out': ({ requests, tookMs, pool }) =>
    say`${requests} was cut after ${age(tookMs)}, because the server paused in its response. For longer pauses, raise balancer.pools.${pool}.timeouts.server`,
  'response-refused': ({ requests, pool }) =>
    say`${requests} got a 502, because HAProxy refused the response. If its headers have more than 15 kB, add tune.bufsize 32768 to balancer.extra.global. If the server speaks gRPC or TLS, set protocol or server_tls in balancer.pools.${pool}`,
  'upload-timed-out': ({ requests, tookMs, pool }) =>
    say`${requests} got a 504 after ${age(tookMs)}: the client stopped sending its upload, or the server did not answer. If the application needs longer, raise balancer.pools.${pool}.timeouts.server`,
  'response-broken': ({ requests }) => say`The server broke off its response to ${requests}`,
  'call-failed': ({ requests }) =>
    say`The server answered ${requests} with a gRPC error. muster logs access shows its grpc-status`,
  'request-abandoned': ({ requests, tookMs }) =>
    say`Clients gave up on ${requests} after ${age(tookMs)} without a response. The application hangs, or is too slow`,
  'error-response': ({ requests }) => say`The application answers ${requests} with an error`,
}

/**
 * The alert type for all `LASTING_CAUSES`. Its level is only `notice`, because the alert stays after the
 * requests have stopped failing.
 */
const LASTING_CAUSE: AlertType<RequestCause> = {
  topic: 'pool',
  level: 'notice',
  subject: ({ pool }) => pool,
  sentence: requestCauseText,
}

export const REQUEST_ALERTS: AlertTypes<RequestAlert & { readonly facts: Facts }> = {
  'request-crashes': LASTING_CAUSE,
  'request-timed-out': LASTING_CAUSE,
  'upload-timed-out': LASTING_CAUSE,
  'response-timed-out': LASTING_CAUSE,
  'response-refused': LASTING_CAUSE,
  'requests-fail': {
    topic: 'pool',
    level: 'error',
    subject: ({ pool }) => pool,
    isSymptom: true,
    sentence: fields =>
      say`${count(fields.failed, 'request')} for pool ${titleOf(fields.facts, fields.pool)} failed in the last 10 s; to see which: ${shell`muster logs access`}${ifKnown`. ${failureCause(fields)}`}`,
    title: ofPool(has('errors')),
    cause: fields => failureCause(fields) ?? 'No cause is known',
    advice: () => ['See which requests fail.', 'muster logs access'],
  },
  'requests-queue': {
    topic: 'pool',
    level: 'error',
    subject: ({ pool }) => pool,
    impact: 'queue',
    sentence: ({ facts, pool, queued }) =>
      say`all servers of ${poolText(facts, pool)} are full, and its queue has ${count(queued, 'request')}; add servers. If they can take more, raise max_connections or concurrency`,
    title: ofPool(is('overloaded')),
    cause: ({ pool, facts }) => say`All servers of ${poolText(facts, pool)} are full`,
    advice: () => ['Add servers. If they can take more, raise max_connections or concurrency.'],
  },
  'request-too-large': {
    topic: 'server',
    level: 'notice',
    sentence: ({ refused }) =>
      say`HAProxy has refused ${count(refused, 'request')} in the last ten minutes, because they were too large, or not HTTP. The headers of a request can have 15 kB by default. If visitors with a large cookie get a 400, add tune.bufsize 32768 to balancer.extra.global`,
  },
  'connections-full': {
    topic: 'server',
    level: 'error',
    sentence: ({ used, max, largest }) =>
      say`HAProxy has ${used} of its ${max} connections${ifKnown`, and ${largest?.address} has ${largest?.connections} of them`}. An address gets no more connections than are free, unless it is in balancer.trusted_proxies. If these are your users, raise balancer.max_connections`,
    title: { prefix: 'HAProxy on', present: 'is nearly full', past: 'was nearly full' },
  },
  'unlisted-proxy': {
    topic: 'server',
    level: 'notice',
    sentence: ({ addresses }) =>
      say`most requests come with X-Forwarded-For, from ${addresses}. Muster ignores that header, so applications see the sender as the visitor. If the sender is your own proxy or CDN, add its addresses to balancer.trusted_proxies`,
  },
  'no-requests': {
    topic: 'member',
    level: 'error',
    impact: 'silent',
    sentence: ({ rate }) =>
      say`no requests arrive; before, ${rate} arrived each second. Unless a load test has ended, check DNS, the firewall and the network in front of the balancers`,
    title: { present: ['gets no requests', 'get no requests'], past: 'got no requests' },
    cause: ({ rate }) => say`Before, ${rate} requests arrived each second, from many addresses`,
    advice: () => ['Check DNS, the firewall and the network in front of the balancers.'],
  },
  'cut-off': {
    topic: 'host',
    level: 'error',
    impact: 'cut-off',
    sentence: ({ isLinkDown }) =>
      say`this balancer is cut off from the network: ${isLinkDown ? 'its interface is down, or has no cable' : 'no server and no other balancer answers it'}. Check the cable and the switch`,
    title: is('cut off from the network'),
    balancerNote: 'is cut off',
    cause: ({ isLinkDown }) =>
      isLinkDown
        ? 'Its network interface is down, or has no cable'
        : 'No server and no other balancer answers it',
    advice: ({ node }) => [say`Check the cable and the network of ${node}.`, 'ip link'],
  },
}

export function requestCauseText(cause: RequestCause): string {
  return CAUSES[cause.code](cause)
}

function failureCause({ facts, pool, cause }: RequestAlert & { code: 'requests-fail'; facts: Facts }) {
  const servers = facts.servers.filter(server => server.pool === pool)
  const isUnchecked =
    cause?.code === 'error-response' && servers.length > 0 && servers.every(checksOnlyPort)
  const hint = isUnchecked
    ? say`. The health check only tests the port; to test a page, set balancer.pools.${pool}.check.http`
    : ''
  return recentCrash(facts, pool) ?? (cause && `${requestCauseText(cause)}${hint}`)
}

/**
 * Describes the last crash of a service in the pool, if that crash is recent. This explains failed
 * requests when no other alert does: a replica is often ready again before its failures are counted.
 */
function recentCrash({ services }: Facts, pool: string): string | undefined {
  const crashed = services.filter(service => service.pool === pool && service.failure !== undefined)
  const [last] = crashed.toSorted((a, b) => a.stateAgeMs - b.stateAgeMs)
  if (last === undefined || last.stateAgeMs > CRASH_AGE_MS_MAX) return undefined
  const { restarts } = last
  const repeats = restarts > 1 ? say`. That repeats: ${count(restarts, 'restart')} so far` : ''
  return say`${last.name} on ${last.node} has crashed: ${last.failure}${repeats}`
}
