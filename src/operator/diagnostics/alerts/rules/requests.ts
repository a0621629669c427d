/**
 * Alerts about the requests that this load balancer handles. Their conditions are in
 * `traffic/traffic-watch.ts`.
 */
import {
  age,
  type AlertType,
  type AlertTypes,
  count,
  ifKnown,
  type NextStep,
  POOL_ALERT,
  quoteLine,
  say,
  shell,
  evaluateForFields,
} from '../../../../base/tools/index.ts'
import { LIMITED_MINUTES } from '../../../../balancer/haproxy/config/schema.ts'
import { checksOnlyPort, poolText, getPoolTitle } from '../cases.ts'
import type { Facts } from '../facts.ts'
import type { RequestAlert, RequestCause } from '../request-alert.ts'

type Cause = RequestCause & { readonly facts: Facts }

/** The description and the next step for each cause of failed requests. */
const CAUSES: Readonly<Record<RequestCause['code'], Pick<AlertType<Cause>, 'description' | 'next'>>> = {
  'request-crashes': {
    description: ({ requests, pool }) =>
      say`${requests} may be crashing the servers of pool ${pool}: on two occasions, a server closed the connection without responding. Muster will not retry such requests for ten minutes`,
    next: suggestInspectingRequests,
  },
  'request-timed-out': {
    description: ({ requests, tookMs }) =>
      say`${requests} got no response within ${age(tookMs)}, so the client got a 504`,
    next: suggestLongerTimeout,
  },
  'response-timed-out': {
    description: ({ requests, tookMs }) =>
      say`${requests} was aborted after ${age(tookMs)}, because the server stalled in the middle of its response`,
    next: suggestLongerTimeout,
  },
  'upload-timed-out': {
    description: ({ requests, tookMs }) =>
      say`${requests} got a 504 after ${age(tookMs)}: the client stopped sending its upload, or the server did not answer`,
    next: suggestLongerTimeout,
  },
  'response-refused': {
    description: ({ requests }) => say`${requests} got a 502, because HAProxy refused the response`,
    next: ({ pool }) =>
      say`If the response headers are larger than 15 kB, add tune.bufsize 32768 to balancer.extra.global. If there are more than 1,000 headers (100 with a template that lacks tune.http.maxhdr), raise tune.http.maxhdr. If the server speaks gRPC or TLS, set protocol or server_tls in balancer.pools.${pool}`,
  },
  'response-broken': {
    description: ({ requests }) => say`The server aborted its response to ${requests}`,
    next: suggestInspectingRequests,
  },
  'call-failed': {
    description: ({ requests }) => say`The server answered ${requests} with a gRPC error`,
    next: ['To see its grpc-status', 'muster logs access'],
  },
  'request-abandoned': {
    description: ({ requests, tookMs }) =>
      say`Clients gave up on ${requests} after ${age(tookMs)} without a response. The application is hanging or too slow`,
    next: suggestInspectingRequests,
  },
  'error-response': {
    description: ({ requests, facts, pool }) => {
      const servers = facts.servers.filter(server => server.pool === pool)
      const isUnchecked = servers.length > 0 && servers.every(server => checksOnlyPort(server, facts))
      const logged = facts.services.find(service => service.pool === pool && service.loggedError)
      const line = ifKnown`. The last error in its log on ${logged?.node} is ${quoteLine(logged?.loggedError)}`
      return say`The application answers ${requests} with an error${line}${isUnchecked ? '. The health check only tests the port' : ''}`
    },
    next: suggestInspectingRequests,
  },
}

/** These alerts remain after the requests have stopped failing, so their severity is only `info`. */
const LASTING = { ...POOL_ALERT, severity: 'info' } as const
const TIMED_OUT = {
  ...LASTING,
  code: 'request-timed-out',
  summary: ({ facts, pool }: Cause) => say`Requests for ${getPoolTitle(facts, pool)} timed out`,
} as const

type Failures = Extract<RequestAlert, { readonly failed: number }> & { readonly facts: Facts }

const FAILURES = {
  ...POOL_ALERT,
  code: 'requests-fail',
  severity: ({ isWidespread }: Failures) => (isWidespread ? 'critical' : 'warning'),
  summary: ({ facts, pool }: Failures) => say`Requests for ${getPoolTitle(facts, pool)} are failing`,
  next: ({ cause, facts, pool }: Failures) =>
    cause
      ? evaluateForFields(CAUSES[cause.code].next, { ...cause, facts })
      : suggestInspectingRequests({ facts, pool }),
} as const

function causeText({ cause, facts }: Failures): string {
  return ifKnown`. ${cause && evaluateForFields(CAUSES[cause.code].description, { ...cause, facts })}`
}

export const REQUEST_ALERTS: AlertTypes<RequestAlert & { readonly facts: Facts }> = {
  'requests-fail': {
    ...FAILURES,
    forMs: 5_000,
    description: about =>
      say`${about.failed} of the last ${count(about.requests, 'request')} for ${poolText(about.facts, about.pool)} failed on the load balancer ${about.facts.node}${causeText(about)}`,
  },
  'all-requests-fail': {
    ...FAILURES,
    description: about =>
      say`in the last 5 minutes, ${about.failed} of ${count(about.requests, 'request')} for ${poolText(about.facts, about.pool)} failed${causeText(about)}`,
  },
  'request-crashes': {
    ...LASTING,
    ...CAUSES['request-crashes'],
    summary: ({ facts, pool }) =>
      say`A request may be crashing the servers of ${getPoolTitle(facts, pool)}`,
  },
  'request-timed-out': { ...TIMED_OUT, ...CAUSES['request-timed-out'] },
  'upload-timed-out': { ...TIMED_OUT, ...CAUSES['upload-timed-out'] },
  'response-timed-out': { ...TIMED_OUT, ...CAUSES['response-timed-out'] },
  'response-refused': {
    ...LASTING,
    ...CAUSES['response-refused'],
    summary: ({ facts, pool }) => say`HAProxy refused responses from ${getPoolTitle(facts, pool)}`,
  },
  'requests-queue': {
    ...POOL_ALERT,
    code: 'overloaded',
    severity: 'warning',
    forMs: 3_000, // Wait before firing, because every short traffic peak creates a queue.
    summary: ({ facts, pool }) => say`Pool ${getPoolTitle(facts, pool)} is overloaded`,
    description: ({ facts, pool, queued }) =>
      say`all servers of ${poolText(facts, pool)} are at their connection limit, and the pool's queue holds ${count(queued, 'request')}`,
    next: 'Add servers. If the existing servers can handle more requests, raise max_connections or concurrency',
  },
  'request-too-large': {
    topic: 'server',
    severity: 'info',
    summary: ({ node }) => say`HAProxy on ${node} refused oversized requests`,
    description: ({ refused }) =>
      say`HAProxy refused ${count(refused, 'request')} in the last ten minutes for being too large or not valid HTTP. By default, a request can have 15 kB of headers, and at most 1,000 headers (100 with a template that lacks tune.http.maxhdr)`,
    next: 'If users with large cookies get a 400, add tune.bufsize 32768 to balancer.extra.global. To allow more headers, raise tune.http.maxhdr',
  },
  'connections-full': {
    topic: 'server',
    // The alert is critical only if all connections are in use. A single client address can't take the
    // last free connections, so one client alone can't make the alert critical.
    severity: ({ full }) => (full !== undefined && full.used >= full.max ? 'critical' : 'warning'),
    summary: ({ node, refused }) =>
      say`HAProxy on ${node} ${refused > 0 ? 'is refusing connections' : 'is close to its connection limit'}`,
    description: ({ full, refused }) => {
      const { used, max, largest } = full ?? {}
      const facts = [
        ifKnown`HAProxy is using ${used} of its ${max} connections${ifKnown`, and ${largest?.address} holds ${largest?.connections} of them`}`,
        refused > 0 && say`HAProxy refused ${count(refused, 'connection')} in the last 10 s`,
        'Each client address is limited to as many connections as HAProxy has free, unless the address is listed in balancer.trusted_proxies',
      ]
      return facts.filter(Boolean).join('. ')
    },
    next: ({ full }) =>
      ifKnown`If the connections come from your users, raise the open file limit, currently ${full?.filesMax} (LimitNOFILE, or ulimit -Hn). Then stop and start the agent` ||
      'If the connections come from your users, raise balancer.max_connections',
  },
  'client-limited': {
    topic: 'server',
    // `blocked` is a warning because the application stopped responding. The other offenses are
    // informational, so that a scanner whose requests are merely refused can't wake up an operator.
    severity: ({ offence }) => (offence === 'blocked' ? 'warning' : 'info'),
    summary: ({ node, address }) => say`HAProxy on ${node} is limiting the client ${address}`,
    description: ({ facts, pool, address, offence, others }) =>
      ({
        blocked: say`slow uploads or downloads by ${address} blocked a server of ${poolText(facts, pool)}. Muster aborted those transfers and is limiting that address to one transfer at a time for ${LIMITED_MINUTES} minutes`,
        flooded: say`${address} had most of the open requests while ${poolText(facts, pool)} was overloaded. For ${LIMITED_MINUTES} minutes, requests from that address will wait in HAProxy whenever the servers are slow`,
        refused: say`${address} had many open requests, and ${poolText(facts, pool)} had no capacity for more. Further requests from that address waited without being served, or got a 429`,
      })[offence] + (others.length > 0 ? say`. Also limited: ${others}` : ''),
    next: 'If that address is your own proxy or CDN, add it to balancer.trusted_proxies. To let one address occupy all workers, set client_limits: false for the service or its pool',
  },
  'unlisted-proxy': {
    topic: 'server',
    severity: 'info',
    summary: ({ node }) => say`A proxy in front of ${node} is not trusted`,
    description: ({ addresses }) =>
      say`most requests come from ${addresses} and have an X-Forwarded-For header. Muster ignores that header, so applications see the sender's address instead of the client's`,
    next: 'If the sender is your own proxy or CDN, add its addresses to balancer.trusted_proxies',
  },
}

function suggestInspectingRequests({ facts, pool }: Pick<Cause, 'facts' | 'pool'>): NextStep {
  const service = facts.services.find(found => found.pool === pool)?.name.replace(/\.\d+$/, '')
  return service === undefined
    ? ['To see which requests fail', shell`muster why ${getPoolTitle(facts, pool)}`]
    : ["To read the application's log", shell`muster logs ${service} --all-hosts`]
}

function suggestLongerTimeout({ pool }: Cause): string {
  return say`If the application needs longer, raise balancer.pools.${pool}.timeouts.server`
}
