/**
 * The route table of the public HTTP API. The servers, the types of handlers and clients, and
 * schema/openapi.json are all derived from it.
 *
 * To add a route, add an entry here and a handler to the `api` of a component in `agent/components/`,
 * and then run `npx tsx scripts/renew.ts`. A route that only agents and Muster's own commands use
 * belongs in its module's `routes.ts` instead.
 */
import * as z from 'zod'
import { HISTORY_KINDS, ROLES } from './responses/constants.ts'
import * as params from './params.ts'
import { KIB, MIB, type PublicRouteTable } from './route.ts'

/**
 * The longest time that a request may wait for new log lines. The request may have been forwarded by
 * another agent, so the wait must be shorter than that agent's timeout.
 */
const LOGS_WAIT_MS_MAX = 5_000
const REPLICAS_MAX = 1_000
const LINES_MAX = 10_000
const RECORDS_MAX = 1_000
const KEY_USER_CHARACTERS_MAX = 64

const user = params.optionalText.describe(
  'The name of the person running the command. The name is recorded in the event log.',
)
const service = params.text.describe('The name of a service.')
const scaledService = params.text.describe('The name of a service or pool with `scale`.')
const server = params.text.describe('The name of a member or a server, or an address.')
const pool = params.filter.describe("The name of a pool. Default: all of the server's pools.")
const force = params.flag.describe(
  'Continues even if too few servers would be left. Requires a `reason`.',
)
const yes = params.flag.describe('Continues even if moving a virtual IP would break connections.')
const reason = params.reason.describe('A one-line reason, which is recorded in the event log.')
const dryRun = params.flag.describe('Returns the plan without changing anything.')
const range = params.range.describe('How far back to look. Default: `1h`.')
const shownPool = params.subject.describe('The name of a pool. Default: all pools combined.')
const keyUser = params.text
  .overwrite(name => name.replaceAll(/\p{C}/gu, '').slice(0, KEY_USER_CHARACTERS_MAX))
  .describe('The name of a user, to be recorded in the event log.')

export const ROUTES = {
  'GET /v1/version': {
    summary: 'Returns the version of the agent.',
    rights: ['socket', 'viewer', 'operator', 'cluster'],
    isCommand: false,
    response: 'Version',
  },
  'GET /v1/status': {
    summary: 'Returns the state of this node, its services and its pools.',
    rights: ['socket', 'viewer', 'operator', 'cluster'],
    // The reasons and alerts in the response quote log lines, so other agents may only call this route
    // if `cluster.allow_commands_from` allows them.
    isCommand: true,
    response: 'AgentStatus',
    responseBytesMax: 2 * MIB, // the status of 1000 servers takes 0.2 MB
  },
  'GET /v1/host': {
    summary: 'Returns the resource usage of this host and its services.',
    rights: ['socket', 'viewer', 'operator', 'cluster'],
    isCommand: false,
    response: 'HostReport',
    responseBytesMax: 256 * KIB,
  },
  'GET /v1/members': {
    summary: 'Lists the members of the cluster.',
    rights: ['socket', 'viewer', 'operator'],
    response: 'MemberList',
    showsSecrets: true,
  },
  'GET /v1/logs': {
    summary: 'Returns log lines from the services on this host.',
    rights: ['socket', 'viewer', 'operator', 'cluster'],
    isCommand: true,
    query: z.object({
      service: params.optionalText.describe('The service whose log to read. Default: all services.'),
      grep: params.optionalText.describe(
        'Returns only the lines that contain this literal text. This filter is applied after the other parameters. Without `service`, the access log is searched too. A page can be empty even though `more` is true.',
      ),
      after: params.optionalText.describe(
        'To get the next page, pass the `next` value from the previous page. If this parameter is set, `since` and `last` are ignored.',
      ),
      since: params.time.describe('Returns lines from this time onward.'),
      last: params
        .wholeNumber(z.int().min(0).max(LINES_MAX, `must be at most ${LINES_MAX}`))
        .optional()
        .describe(
          'Returns only this many of the newest lines. By default, the response starts with the oldest line.',
        ),
      matches: params
        .wholeNumber(z.int().min(1).max(LINES_MAX, `must be at most ${LINES_MAX}`))
        .optional()
        .describe(
          'Speeds up a search with `grep` if you only need this many of the newest matches. The pages may still contain older matches. Ignored if `after` or `last` is set.',
        ),
      wait: params
        .waitTimeSchema(LOGS_WAIT_MS_MAX)
        .describe(
          `How many milliseconds to wait if no line is available. The agent waits for at most ${LOGS_WAIT_MS_MAX} ms.`,
        ),
    }),
    response: 'LogPage',
    responseBytesMax: 4 * MIB, // a page has up to 256 KiB of text, and JSON escaping can turn 1 byte into 6
    showsSecrets: true,
  },
  'GET /v1/history': {
    summary: 'Returns records from the event log, or the state of the pools at a past time.',
    rights: ['socket', 'viewer', 'operator'],
    query: z.object({
      what: params.subject.describe('Returns only records about this name or address.'),
      at: params.time.describe(
        'Instead of records, returns the state that the pools had at this time. All other parameters except `what` are then ignored.',
      ),
      since: params.time.describe('Returns only records from this time onward.'),
      until: params.time.describe('Returns only records up to this time.'),
      kind: params.commaSeparatedList(HISTORY_KINDS).describe('Returns only records of these kinds.'),
      limit: params
        .wholeNumber(
          z
            .int({ error: ({ input }) => `${String(input)} is not between 1 and ${RECORDS_MAX}` })
            .min(1)
            .max(RECORDS_MAX),
        )
        .optional()
        .describe('The maximum number of records.'),
      after: params
        .wholeNumber()
        .optional()
        .describe('Returns the oldest records after this index, instead of the newest records.'),
      before: params.wholeNumber().optional().describe('Returns only records before this index.'),
    }),
    response: 'History',
  },
  'GET /v1/why': {
    summary: 'Explains the state of a server, service, pool or member.',
    rights: ['socket', 'viewer', 'operator'],
    query: z.object({
      what: params.subject.describe(
        'The name or address to explain. Default: this node and everything that it tracks.',
      ),
    }),
    response: 'WhyReport',
  },

  'GET /v1/summary': {
    summary:
      'Returns the overall status and the alerts. A node that is not a load balancer gets them from the load balancers.',
    rights: ['socket', 'viewer', 'operator'],
    response: 'SummaryResponse',
  },
  'GET /v1/report': {
    summary: 'Returns everything that the dashboard shows.',
    rights: ['socket', 'viewer', 'operator'],
    query: z.object({ at: params.time.describe('A past time. Default: now.') }),
    response: 'ReportMoment',
    isForBalancers: true,
  },
  'GET /v1/application': {
    summary: "Returns an application's status, replicas and recent deploys.",
    rights: ['socket', 'viewer', 'operator', 'cluster'],
    // Restricts which agents may call this route, because the alerts in the response quote log lines.
    isCommand: true,
    query: z.object({ name: params.text.describe('The name of an application.') }),
    response: 'ApplicationStatus',
    hasSentences: true,
    responseBytesMax: 2 * MIB,
    isForBalancers: true,
  },
  'GET /v1/traffic': {
    summary: 'Returns traffic statistics for the last hour.',
    rights: ['socket', 'viewer', 'operator'],
    response: 'TrafficHistory',
    isForBalancers: true,
  },
  'GET /v1/metric-history': {
    summary: 'Returns the traffic of all load balancers as a time series.',
    rights: ['socket', 'viewer', 'operator'],
    query: z.object({
      range,
      pool: shownPool,
    }),
    response: 'MetricHistory',
    isForBalancers: true,
  },
  'GET /v1/failures': {
    summary: 'Lists the requests that failed, across all load balancers.',
    rights: ['socket', 'viewer', 'operator'],
    query: z.object({ range, pool: shownPool }),
    response: 'FailureList',
    isForBalancers: true,
  },
  'GET /v1/hosts': {
    summary: 'Lists the members with their roles, versions and server counts.',
    rights: ['socket', 'viewer', 'operator'],
    response: 'HostList',
    isForBalancers: true,
  },
  'GET /v1/stream': {
    summary: 'Streams the report whenever it changes, and traffic statistics every second.',
    rights: ['socket', 'viewer', 'operator'],
    response: 'ReportEvent',
    format: 'events',
    isForBalancers: true,
  },
  'GET /metrics': {
    summary: 'Returns the metrics for Prometheus.',
    rights: ['socket', 'metrics', 'viewer', 'operator'],
    response: 'PrometheusText',
    format: 'metrics',
    isForBalancers: true,
  },
  'GET /v1/traefik': {
    summary:
      "Returns the cluster's servers for Traefik's HTTP provider. Requires `api.traefik`. Responds with a 503 until the agent has received the cluster's member list.",
    rights: ['socket', 'traefik'],
    query: z.object({
      user: params.optionalText.describe(
        'Set automatically from the API key. This parameter marks the request as coming from Traefik. Before a service stops, it waits for Traefik to fetch the updated list.',
      ),
    }),
    response: 'TraefikDocument',
    showsSecrets: true,
  },

  'POST /v1/drain': {
    summary:
      'Takes a server out of rotation on all load balancers. Draining a load balancer hands over its virtual IPs.',
    rights: ['socket', 'operator'],
    query: z.object({
      server,
      pool,
      force,
      yes,
      reason,
      user,
      wait: params
        .wholeNumber(
          z
            .int()
            .min(0)
            .max(
              params.DRAIN_WAIT_MS_MAX,
              `must be at most ${params.DRAIN_WAIT_MS_MAX} ms, which is 30 days`,
            ),
        )
        .optional()
        .describe(
          'How many milliseconds the client intends to wait for the drain. The agent itself responds immediately.',
        ),
    }),
    response: 'DrainReport',
    audit: { command: ['drain'], handlerRecords: 'tried' },
  },
  'DELETE /v1/drain': {
    summary: 'Undoes a drain.',
    rights: ['socket', 'operator'],
    query: z.object({ server, pool, user }),
    response: 'UndoneDrains',
    audit: { command: ['drain --undo'], handlerRecords: 'tried' },
  },
  'GET /v1/drains': {
    summary: 'Lists the drains that operators started, with their progress.',
    rights: ['socket', 'viewer', 'operator'],
    query: z.object({
      server: params.filter.describe('The server whose drains to list. Default: all servers.'),
      pool,
    }),
    response: 'DrainList',
  },

  'GET /v1/addresses': {
    summary:
      'Lists the virtual IPs. A node that is not a load balancer gets them from the load balancers.',
    rights: ['socket', 'viewer', 'operator', 'cluster'],
    isCommand: false,
    response: 'AddressList',
    hasSentences: true,
    responseBytesMax: 64 * KIB,
  },
  'POST /v1/move-address': {
    summary:
      'Hands over a virtual IP that this load balancer holds, without waiting for open connections to close.',
    rights: ['socket', 'operator', 'cluster'],
    isCommand: true,
    query: z.object({
      address: params.text.describe('The virtual IP, as it appears in `GET /v1/addresses`.'),
      to: params.filter.describe(
        'The load balancer that should get the virtual IP. Default: the healthiest of the other load balancers.',
      ),
      yes: params.flag.describe(
        'Continues even if connections would break, or if the target load balancer is less healthy.',
      ),
      'dry-run': params.flag.describe(
        'Returns where the virtual IP would move, without changing anything.',
      ),
      reason,
      user,
    }),
    response: 'AddressMoved',
    audit: { command: ['move-address'], handlerRecords: 'tried' },
  },

  'GET /v1/scale': {
    summary:
      'For each service or pool that sets `scale`, returns the number of replicas, where they run, and why that many are needed.',
    rights: ['socket', 'viewer', 'operator'],
    query: z.object({
      service: params.subject.describe('The name of a service or pool. Default: all of them.'),
    }),
    response: 'ScaleList',
  },
  'POST /v1/scale': {
    summary:
      'Sets the number of replicas in the whole cluster, without waiting for them to start or stop.',
    rights: ['socket', 'operator'],
    query: z.object({
      service: scaledService,
      number: params.wholeNumber(z.int().min(0).max(REPLICAS_MAX, `must be at most ${REPLICAS_MAX}`)),
      force: params.flag.describe('Allows 0 replicas for a service that gets requests.'),
      reason,
      user,
    }),
    response: 'ScaleSet',
    audit: { command: ['scale'], handlerRecords: 'tried' },
  },
  'DELETE /v1/scale': {
    summary: 'Lets the settings and the traffic determine the number of replicas again.',
    rights: ['socket', 'operator'],
    query: z.object({ service: scaledService, reason, user }),
    response: 'ScaleSet',
    audit: { command: ['scale', '--auto'], handlerRecords: 'tried' },
  },

  'POST /v1/restart': {
    summary: 'Starts replacing the running instances of a service on this host.',
    rights: ['socket', 'operator', 'cluster'],
    isCommand: true,
    query: z.object({ service, user }),
    response: 'RestartBegun',
    audit: { command: ['restart'], handlerRecords: 'begun' },
  },
  'GET /v1/rollout': {
    summary: "Returns the progress of replacing a service's instances on this host.",
    rights: ['socket', 'viewer', 'operator', 'cluster'],
    isCommand: true,
    query: z.object({ service }),
    response: 'RolloutReport',
    responseBytesMax: 512 * KIB,
  },
  'DELETE /v1/deploy': {
    summary: 'Stops the deploy of the application named in `service`, and rolls its hosts back.',
    rights: ['socket', 'operator', 'cluster'],
    isCommand: true,
    query: z.object({ service, user }),
    response: 'StopBegun',
    audit: { command: ['stop-deploy'], handlerRecords: 'begun' },
  },

  'GET /v1/plan': {
    summary: 'Compares the configuration files with the active configuration.',
    rights: ['socket'],
    response: 'PlanReport',
  },
  'POST /v1/apply': {
    summary: 'Applies the configuration files.',
    rights: ['socket'],
    query: z.object({
      plan: params.filter.describe(
        'The ID of a plan. If the changes no longer match that plan, nothing is applied.',
      ),
      reload: params.flag.describe('Reloads HAProxy even if nothing has changed.'),
      'dry-run': dryRun,
      user,
    }),
    response: 'ApplyReport',
  },
  'POST /v1/handover': {
    summary:
      'Makes the agent exit so that a new agent can take over. Services and HAProxy keep running.',
    rights: ['socket'],
    response: 'HandoverBegun',
  },

  'POST /v1/keys': {
    summary: 'Creates the code for a dashboard login link, or an API key for Prometheus or Traefik.',
    rights: ['socket'],
    query: z.object({
      role: z.enum(ROLES, `must be one of ${ROLES.join(', ')}`),
      user: keyUser,
    }),
    response: 'NewKey',
    showsSecrets: true,
  },
  'GET /v1/keys': {
    summary: 'Lists the valid API keys and login codes.',
    rights: ['socket'],
    response: 'KeyList',
    showsSecrets: true,
  },
  'DELETE /v1/keys': {
    summary: 'Revokes API keys and login codes, and returns the ones that it revoked.',
    rights: ['socket'],
    query: z.object({
      which: params.text.describe('The ID of a key, the name of a user, or `all`.'),
      user: keyUser,
    }),
    response: 'KeyList',
    showsSecrets: true,
  },
  'POST /v1/login': {
    summary:
      "Exchanges a login link's code for an API key. A code can be used once, within ten minutes.",
    rights: ['link'],
    response: 'Login',
    showsSecrets: true,
  },
} as const satisfies PublicRouteTable
