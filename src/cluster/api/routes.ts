/**
 * The HTTP API as one table. The server, the types of handlers and clients, schema/openapi.json and
 * docs/reference/api.md all come from it. For a new route, add a row here, and a handler to the `api` of a
 * component in `agent/components/`. Then run `npx tsx scripts/renew.ts`.
 */
import * as z from 'zod'
import {
  DEPLOY_ENDS,
  STAGES,
  HISTORY_KINDS,
  RANGES,
  ROLES,
  STATE_LIMITS,
  WATCH_MS_MAX,
} from './answers/constants.ts'
import { StateEntry } from './answers/state.ts'
import * as params from './params.ts'
import type { ApiRoute } from './route.ts'

const KIB = 1024
const MIB = 1024 * KIB
/** The longest wait for new log lines. Another agent may pass the request on, so the wait must end before that agent's timeout. */
const LOGS_WAIT_MS_MAX = 5_000
/** The longest wait for a drain: 30 days. Without a maximum, the wait could end at a date that JavaScript cannot format. */
const DRAIN_WAIT_MS_MAX = 30 * 24 * 3_600_000
const DEPLOY_WAIT_MS_MAX = LOGS_WAIT_MS_MAX
const HOSTS_AT_ONCE_MAX = 100
const REPLICAS_MAX = 1_000
const LINES_MAX = 10_000
const RECORDS_MAX = 1_000
const KEY_USER_CHARACTERS_MAX = 64
const DEPLOY_TEXT_CHARACTERS_MAX = 200

const user = params.optionalText.describe(
  'The person who gives the command. The history records the name.',
)
const service = params.text.describe('The name of a service.')
const scaled = params.text.describe('The name of a service or pool with `scale`.')
const server = params.text.describe('The name of a member or a server, or an address.')
const pool = params.filter.describe('Default: all pools of the server.')
const poolName = params.text.describe('The name of a pool.')
const amount = z.number().min(0).max(1e12)
const force = params.flag.describe('Goes on even if too few servers are left. Needs a `reason`.')
const yes = params.flag.describe('Goes on even if the move of a shared address breaks connections.')
const reason = params.reason.describe('One line, for the history.')
const dryRun = params.flag.describe('Changes nothing, and only returns the plan.')
const range = z
  .enum(RANGES, `takes ${RANGES.join(', ')}`)
  .default('1h')
  .describe('The time up to now. Default: `1h`.')
const shownPool = params.subject.describe('The name of a pool. Default: all together.')
const deployNumber = params.wholeNumber(z.int().min(1))
const application = params.text.describe('The name of an application, as in its file.')
const offeredRelease = z.string().regex(/^[0-9a-f]{12}$/, 'takes the id of a release')
const preDeployId = params.text.describe('The `id` that the start of the run has returned.')
const keyUser = params.text
  .overwrite(name => name.replaceAll(/\p{C}/gu, '').slice(0, KEY_USER_CHARACTERS_MAX))
  .describe('The name of a person, for the history.')
const deployText = params.text.overwrite(text => text.slice(0, DEPLOY_TEXT_CHARACTERS_MAX))
const optionalDeployText = params.optionalText.overwrite(text =>
  text?.slice(0, DEPLOY_TEXT_CHARACTERS_MAX),
)

export const ROUTES = {
  'GET /v1/version': {
    summary: 'Returns the version of the agent.',
    rights: ['socket', 'viewer', 'operator', 'ring'],
    isCommand: false,
    answer: 'Version',
  },
  'GET /v1/status': {
    summary: 'Returns the state of this node, its services and its pools.',
    rights: ['socket', 'viewer', 'operator', 'ring'],
    isCommand: true, // its reasons and alerts quote log lines
    answer: 'AgentStatus',
    answerBytesMax: 2 * MIB, // 1000 servers take 0.2 MB
  },
  'GET /v1/host': {
    summary: 'Measures what this host and its services use.',
    rights: ['socket', 'viewer', 'operator', 'ring'],
    isCommand: false,
    answer: 'HostReport',
    answerBytesMax: 256 * KIB,
  },
  'GET /v1/members': {
    summary: 'Lists the members of the ring.',
    rights: ['socket', 'viewer', 'operator'],
    answer: 'MemberList',
    showsSecrets: true,
  },
  'GET /v1/logs': {
    summary: 'Returns lines that the services of this host have written.',
    rights: ['socket', 'viewer', 'operator', 'ring'],
    isCommand: true,
    query: z.object({
      service: params.optionalText.describe('Default: all services.'),
      grep: params.optionalText.describe(
        'Only lines with this plain text, of those that the other parameters choose. Without `service`, the access log is searched, too. A page can be empty although `more` is true.',
      ),
      after: params.optionalText.describe(
        'The value `next` of a page, to get the lines after it. Then `since` and `last` are ignored.',
      ),
      since: params.time.describe('Begins at this time.'),
      last: params
        .wholeNumber(z.int().min(0).max(LINES_MAX, `at most ${LINES_MAX}`))
        .optional()
        .describe('Returns only this many of the newest lines. Default: begins with the oldest line.'),
      wait: params
        .wait(LOGS_WAIT_MS_MAX)
        .describe(
          `Milliseconds to wait if there is no line. The agent waits at most ${LOGS_WAIT_MS_MAX}.`,
        ),
    }),
    answer: 'LogPage',
    answerBytesMax: 4 * MIB, // a page has 256 KiB of text, and JSON needs up to 6 bytes for one
    showsSecrets: true,
  },
  'GET /v1/history': {
    summary: 'Returns records of the event log, or the pools at a past time.',
    rights: ['socket', 'viewer', 'operator'],
    query: z.object({
      what: params.subject.describe('Only records about this name or address.'),
      at: params.time.describe(
        'Asks for the pools at this time, not for records. Then all parameters except `what` are ignored.',
      ),
      since: params.time.describe('Only records from this time on.'),
      until: params.time.describe('Only records up to this time.'),
      kind: params.listOf(HISTORY_KINDS).describe('Only records of these kinds.'),
      limit: params
        .wholeNumber(
          z
            .int({ error: ({ input }) => `${String(input)} is not 1 to ${RECORDS_MAX}` })
            .min(1)
            .max(RECORDS_MAX),
        )
        .optional()
        .describe('The maximum number of records.'),
      after: params
        .wholeNumber()
        .optional()
        .describe('Asks for the oldest records after this index, instead of the newest records.'),
      before: params.wholeNumber().optional().describe('Only records before this index.'),
    }),
    answer: 'History',
  },
  'GET /v1/why': {
    summary: 'Explains the state of a server, service, pool or member.',
    rights: ['socket', 'viewer', 'operator'],
    query: z.object({
      what: params.subject.describe('A name or an address. Default: this node and all that it knows.'),
    }),
    answer: 'WhyReport',
  },

  'GET /v1/summary': {
    summary: 'Returns the summary of the report. A node that is not a balancer asks the balancers.',
    rights: ['socket', 'viewer', 'operator'],
    answer: 'SummaryAnswer',
  },
  'GET /v1/report': {
    summary: 'Returns all that the dashboard shows.',
    rights: ['socket', 'viewer', 'operator'],
    query: z.object({ at: params.time.describe('A time in the last hour. Default: now.') }),
    answer: 'ReportMoment',
    isForBalancers: true,
  },
  'GET /v1/traffic': {
    summary: 'Returns the traffic of the last hour.',
    rights: ['socket', 'viewer', 'operator'],
    answer: 'TrafficHistory',
    isForBalancers: true,
  },
  'GET /v1/metric-history': {
    summary: 'Returns the traffic of all balancers over time, for a chart.',
    rights: ['socket', 'viewer', 'operator'],
    query: z.object({
      range,
      pool: shownPool,
      each: params.flag.describe('Also returns a short series for each pool.'),
    }),
    answer: 'MetricHistory',
    isForBalancers: true,
  },
  'GET /v1/failures': {
    summary: 'Tells which requests have failed on all balancers.',
    rights: ['socket', 'viewer', 'operator'],
    query: z.object({ range, pool: shownPool }),
    answer: 'FailureList',
    isForBalancers: true,
  },
  'GET /v1/hosts': {
    summary: 'Lists the members with their roles, versions and numbers of servers.',
    rights: ['socket', 'viewer', 'operator'],
    answer: 'HostList',
    isForBalancers: true,
  },
  'GET /v1/stream': {
    summary: 'Sends the report at each change, and the traffic each second.',
    rights: ['socket', 'viewer', 'operator'],
    answer: 'ReportEvent',
    format: 'events',
    isForBalancers: true,
  },
  'GET /metrics': {
    summary: 'Returns the metrics for Prometheus.',
    rights: ['socket', 'metrics', 'viewer', 'operator'],
    answer: 'PrometheusText',
    format: 'metrics',
    isForBalancers: true,
  },
  'GET /v1/traefik': {
    summary:
      "Returns the servers of the ring for Traefik's HTTP provider. Needs `api.traefik`. The status is 503 until the agent knows the ring.",
    rights: ['socket', 'traefik'],
    query: z.object({
      user: params.optionalText.describe(
        'A key sets it. With a user, stopping services count the request as one of Traefik.',
      ),
    }),
    answer: 'TraefikDocument',
    showsSecrets: true,
  },

  'POST /v1/drain': {
    summary:
      'Takes a server out of traffic on all balancers. A balancer hands over its shared addresses.',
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
          z.int().min(0).max(DRAIN_WAIT_MS_MAX, `at most ${DRAIN_WAIT_MS_MAX} ms, which is 30 days`),
        )
        .optional()
        .describe('Milliseconds that the client will wait for the drain. The agent answers at once.'),
    }),
    answer: 'DrainReport',
    audit: { command: ['drain'], handlerRecords: 'tried' },
  },
  'DELETE /v1/drain': {
    summary: 'Undoes a drain.',
    rights: ['socket', 'operator'],
    query: z.object({ server, pool, user }),
    answer: 'UndoneDrains',
    audit: { command: ['drain --undo'], handlerRecords: 'tried' },
  },
  'GET /v1/drains': {
    summary: "Lists the operators' drains, and how far they are.",
    rights: ['socket', 'viewer', 'operator'],
    query: z.object({ server: params.filter.describe('Default: all servers.'), pool }),
    answer: 'DrainList',
  },
  'GET /v1/own-drain': {
    summary: 'Tells how this balancer alone uses a server, and whether it could do without it.',
    rights: ['socket', 'ring'],
    isCommand: false,
    query: z.object({ server, pool }),
    answer: 'OwnDrain',
    hasSentences: true,
    isForBalancers: true,
  },
  'POST /v1/own-drain': {
    summary:
      'Stores a drain for the whole ring, unless too few servers would be left on this balancer. `POST /v1/drain` asks one balancer for this.',
    rights: ['socket', 'ring'],
    isCommand: false,
    query: z.object({
      server,
      pool,
      by: params.text.describe('The operator, for example `root@lb-1`.'),
      force,
      reason,
      wait: params.wait(DRAIN_WAIT_MS_MAX).describe('As for `POST /v1/drain`.'),
    }),
    answer: 'OwnDrain',
    hasSentences: true,
    isForBalancers: true,
  },
  'POST /v1/leave-check': {
    summary:
      "Refuses if a pool needs this node's servers, or has no other balancer, or a shared address cannot move.",
    rights: ['socket'],
    query: z.object({ force, yes, reason }),
    answer: 'LeaveAllowed',
  },

  'GET /v1/addresses': {
    summary: 'Lists the shared addresses. A node that is not a balancer asks the balancers.',
    rights: ['socket', 'viewer', 'operator', 'ring'],
    isCommand: false,
    answer: 'AddressList',
    hasSentences: true,
    answerBytesMax: 64 * KIB,
  },
  'POST /v1/move-address': {
    summary:
      'Hands over a shared address that this balancer holds. Does not wait for its open connections.',
    rights: ['socket', 'operator', 'ring'],
    isCommand: true,
    query: z.object({
      address: params.text.describe('The address, as `GET /v1/addresses` writes it.'),
      to: params.filter.describe('The name of a balancer. Default: the healthiest other one.'),
      yes: params.flag.describe('Goes on even if connections break, or `to` is less healthy.'),
      'dry-run': params.flag.describe('Changes nothing, and only tells where the address would go.'),
      reason,
      user,
    }),
    answer: 'AddressMoved',
    audit: { command: ['move-address'], handlerRecords: 'tried' },
  },

  'GET /v1/scale': {
    summary: 'Tells how many replicas the services and pools with `scale` have, where, and why.',
    rights: ['socket', 'viewer', 'operator'],
    query: z.object({ service: params.subject.describe('Default: all.') }),
    answer: 'ScaleList',
  },
  'POST /v1/scale': {
    summary: 'Sets the number of replicas in the whole ring. Does not wait for them.',
    rights: ['socket', 'operator'],
    query: z.object({
      service: scaled,
      number: params.wholeNumber(z.int().min(0).max(REPLICAS_MAX, `at most ${REPLICAS_MAX}`)),
      force: params.flag.describe('Allows 0 for a service that gets requests.'),
      reason,
      user,
    }),
    answer: 'ScaleSet',
    audit: { command: ['scale'], handlerRecords: 'tried' },
  },
  'DELETE /v1/scale': {
    summary: 'Lets the settings and the traffic decide the number of replicas again.',
    rights: ['socket', 'operator'],
    query: z.object({ service: scaled, reason, user }),
    answer: 'ScaleSet',
    audit: { command: ['scale', '--auto'], handlerRecords: 'tried' },
  },

  'POST /v1/restart': {
    summary: 'Begins to replace the running instances of a service of this host.',
    rights: ['socket', 'operator', 'ring'],
    isCommand: true,
    query: z.object({ service, user }),
    answer: 'RestartBegun',
    audit: { command: ['restart'], handlerRecords: 'begun' },
  },
  'GET /v1/rollout': {
    summary: 'Tells how far the replacement of a service of this host is.',
    rights: ['socket', 'viewer', 'operator', 'ring'],
    isCommand: true,
    query: z.object({ service }),
    answer: 'RolloutReport',
    answerBytesMax: 512 * KIB,
  },
  'GET /v1/refused-members': {
    summary: 'Lists the members that `allow_servers` keeps out of a pool.',
    rights: ['socket'],
    query: z.object({ pool: params.text }),
    answer: 'RefusedMembers',
  },
  'POST /v1/pre-deploy': {
    summary: 'Starts the command `pre_deploy` of a service.',
    rights: ['socket', 'ring'],
    isCommand: true,
    query: z.object({
      service,
      user,
      deploy: deployNumber.describe('The number of an offered deploy, whose command runs.'),
    }),
    answer: 'PreDeployBegun',
  },
  'GET /v1/pre-deploy': {
    summary: 'Returns the state and the new output of a command `pre_deploy`.',
    rights: ['socket', 'ring'],
    isCommand: true,
    query: z.object({
      id: preDeployId,
      after: params.wholeNumber().optional().describe('The number of first lines to leave out.'),
    }),
    answer: 'PreDeployReport',
    answerBytesMax: 512 * KIB,
  },
  'DELETE /v1/pre-deploy': {
    summary: 'Stops a command `pre_deploy`.',
    rights: ['socket', 'ring'],
    isCommand: true,
    query: z.object({ id: preDeployId }),
    answer: 'StopBegun',
  },
  'POST /v1/application-deploy': {
    summary:
      'Starts the deploy of an offered release. If a deploy of the application runs already, returns that one.',
    rights: ['socket'],
    body: z.object({
      id: deployText,
      application,
      number: z.int().min(1),
      hosts: z
        .array(z.string())
        .min(1)
        .describe('The hosts that have the offer. This host is one of them.'),
      atOnce: z.int().min(1).max(HOSTS_AT_ONCE_MAX).optional(),
      watchFor: z.int().min(0).max(WATCH_MS_MAX).optional().describe('In ms. Default: by the traffic.'),
      skipsPreDeploy: z.boolean().describe('Leaves out the commands `pre_deploy`.'),
    }),
    answer: 'DeployBegun',
  },
  'GET /v1/application': {
    summary: 'Returns the state of an application on this host, and the keys.',
    rights: ['socket'],
    query: z.object({ application }),
    answer: 'ApplicationHost',
    showsSecrets: true,
  },
  'POST /v1/offer': {
    summary: "Checks a release in this host's files. With `number`, also allows its deploy.",
    rights: ['socket'],
    query: z.object({
      application,
      release: offeredRelease,
      number: deployNumber.optional(),
      commit: optionalDeployText,
      user,
      keepsDatabases: params.flag.describe('The running databases stay as they are.'),
    }),
    answer: 'OfferReport',
  },
  'POST /v1/trial': {
    summary: 'Opens, renews, advances or ends the trial of an offered release on this host.',
    rights: ['socket', 'ring'],
    isCommand: true,
    query: z.object({
      application,
      number: deployNumber,
      release: offeredRelease,
      job: z
        .string()
        .regex(/^[\w.-]{1,128}$/)
        .describe('The host that runs the job.'),
      stage: z.enum([...STAGES, 'complete', 'closed']).describe('`closed`: the host goes back.'),
    }),
    answer: 'TrialReport',
    isIdempotent: true,
  },
  'GET /v1/pool-errors': {
    summary: 'Returns the requests and errors of each server of a pool.',
    rights: ['socket', 'ring'],
    isCommand: false,
    isForBalancers: true,
    query: z.object({ pool: poolName }),
    answer: 'PoolErrors',
    answerBytesMax: 512 * KIB,
  },
  'GET /v1/service-context': {
    summary: 'Returns the user, folder, variables and image of a service.',
    rights: ['socket'],
    query: z.object({ service }),
    answer: 'ServiceContext',
    showsSecrets: true,
  },
  'GET /v1/deploy': {
    summary: 'Returns the progress of a deploy. Only the agent that has started the deploy knows it.',
    rights: ['socket', 'ring'], // it has the output of the migration, as `GET /v1/pre-deploy` has
    isCommand: true,
    query: z.object({
      service,
      id: params.optionalText.describe('Default: the newest deploy of the application `service`.'),
      after: params
        .wholeNumber()
        .optional()
        .describe('The number of first events to leave out. Default: all.'),
      wait: params.wait(DEPLOY_WAIT_MS_MAX).describe('With `after`: how long to wait for news, in ms.'),
    }),
    answer: 'DeployReport',
    answerBytesMax: 2 * MIB,
  },
  'POST /v1/deploy-interrupt': {
    summary: 'Ends a deploy at once, as Ctrl-C does. A migration is stopped, and the hosts go back.',
    rights: ['socket'],
    query: z.object({ id: deployText }),
    answer: 'StopBegun',
  },
  'POST /v1/deploy-progress': {
    summary: 'Tells a balancer how far a deploy is.',
    rights: ['socket', 'ring'],
    isCommand: true,
    query: z
      .object({
        id: deployText.describe('A random text that tells two deploys of one application apart.'),
        service: deployText,
        user: optionalDeployText,
        done: params.wholeNumber().describe('Number of hosts that are done.'),
        total: params.wholeNumber(z.int().min(1, 'at least 1')).describe('Number of all hosts.'),
        now: optionalDeployText.describe('The hosts that switch now, as a text for people.'),
        stoppedBy: optionalDeployText.describe(
          'The person who has stopped the deploy, perhaps on another balancer.',
        ),
        problem: optionalDeployText.describe('The reason why the deploy has failed.'),
        end: z.enum(DEPLOY_ENDS).optional().describe('As in the answer of `GET /v1/deploy`.'),
      })
      .refine(({ done, total }) => done <= total, { path: ['done'], error: 'at most total' }),
    answer: 'DeployNoted',
    isIdempotent: true,
  },
  'DELETE /v1/deploy': {
    summary: 'Stops the deploy of the application `service`. Its hosts go back.',
    rights: ['socket', 'operator', 'ring'],
    isCommand: true,
    query: z.object({ service, user }),
    answer: 'StopBegun',
    audit: { command: ['stop-deploy'], handlerRecords: 'begun' },
  },

  'GET /v1/plan': {
    summary: 'Compares the configuration files with what is in force.',
    rights: ['socket'],
    answer: 'PlanReport',
  },
  'POST /v1/apply': {
    summary: 'Puts the configuration files in force.',
    rights: ['socket'],
    query: z.object({
      plan: params.filter.describe(
        'The id of a plan. Nothing is applied if the changes are no longer the same.',
      ),
      reload: params.flag.describe('Reloads HAProxy even if nothing differs.'),
      'dry-run': dryRun,
      user,
    }),
    answer: 'ApplyReport',
  },
  'POST /v1/handover': {
    summary: 'Ends the agent, so that a new one can take over. Services and HAProxy keep running.',
    rights: ['socket'],
    answer: 'HandoverBegun',
  },

  'POST /v1/keys': {
    summary: 'Makes the code for a link to the dashboard, or a key for Prometheus.',
    rights: ['socket'],
    query: z.object({
      role: z.enum(ROLES, `takes ${ROLES.join(', ')}`),
      user: keyUser,
    }),
    answer: 'NewKey',
    showsSecrets: true,
  },
  'GET /v1/keys': {
    summary: 'Lists the valid keys and codes.',
    rights: ['socket'],
    answer: 'KeyList',
    showsSecrets: true,
  },
  'DELETE /v1/keys': {
    summary: 'Revokes keys and codes, and lists them.',
    rights: ['socket'],
    query: z.object({ which: params.text.describe('An id, a user, or `all`.'), user: keyUser }),
    answer: 'KeyList',
    showsSecrets: true,
  },
  'POST /v1/login': {
    summary: 'Exchanges the code of a link for a key. A code works once, and for ten minutes.',
    rights: ['link'],
    answer: 'Login',
    showsSecrets: true,
  },

  'POST /v1/state': {
    summary: "Adds entries to the state that all hosts share, and returns all of this agent's entries.",
    rights: ['socket', 'ring'],
    isCommand: false,
    body: z.object({
      digest: z.string().max(64).describe("The hash of the sender's entries."),
      // The length is checked first, because each wrong item takes time.
      entries: z.array(z.unknown()).max(STATE_LIMITS.entriesInRequest).pipe(z.array(StateEntry)),
    }),
    answer: 'StateEntries',
    answerBytesMax: (STATE_LIMITS.values + STATE_LIMITS.tombstones + 2) * STATE_LIMITS.entryBytes,
    showsSecrets: true,
  },
  'GET /v1/routes': {
    summary: "Returns this host's containers with labels, and the routes that they ask for.",
    rights: ['socket', 'ring'],
    isCommand: false,
    answer: 'LabeledRouteList',
    answerBytesMax: MIB,
  },
  'GET /v1/facts': {
    summary: 'Returns the facts of this host, from which another agent makes alerts.',
    rights: ['socket', 'ring'],
    isCommand: false, // the handler leaves out log lines
    query: z.object({
      what: params.subject.describe(
        'A name or an address, as for `GET /v1/why`. Default: all services.',
      ),
      probe: params.flag.describe('Also probes the services and servers.'),
    }),
    answer: 'HostFacts',
    hasSentences: true,
    answerBytesMax: 512 * KIB,
  },
  'GET /v1/view': {
    summary: 'Returns the alerts of this balancer alone, and their impact on its users.',
    rights: ['socket', 'ring'],
    isCommand: false, // the handler leaves out log lines
    query: z.object({
      changed: params.subject.describe('A balancer whose own view has changed. This one then asks it.'),
    }),
    answer: 'BalancerView',
    hasSentences: true,
    answerBytesMax: 512 * KIB,
    isForBalancers: true,
  },
  'GET /v1/own-traffic': {
    summary: 'Returns one second of the traffic of this balancer alone, for the other balancers.',
    rights: ['socket', 'ring'],
    isCommand: false,
    query: z.object({
      ago: params
        .wholeNumber()
        .optional()
        .describe('Milliseconds before now. Default: the last second.'),
      servers: params.flag.describe('Also returns the metrics of servers.'),
    }),
    answer: 'PeerMetrics',
    answerBytesMax: MIB,
    isForBalancers: true,
    showsSecrets: true,
  },
  'GET /v1/own-metrics': {
    summary: 'Returns the metrics and failed requests of this balancer alone, for other agents.',
    rights: ['socket', 'ring'],
    isCommand: false,
    query: z.object({
      range,
      pool: shownPool,
      each: params.flag.describe('As for `GET /v1/metric-history`.'),
    }),
    answer: 'PeerMetrics',
    answerBytesMax: 2 * MIB,
    isForBalancers: true,
    showsSecrets: true,
  },
  'GET /v1/own-scale': {
    summary: "Returns this node's part of `GET /v1/scale`, for other agents.",
    rights: ['socket', 'ring'],
    isCommand: false, // the handler leaves out log lines
    answer: 'OwnScale',
    hasSentences: true,
    answerBytesMax: 128 * KIB,
  },
  'GET /v1/usage': {
    summary:
      "Measures the load of this host's replicas. Balancers ask every 2 s while there is traffic.",
    rights: ['socket', 'ring'],
    isCommand: false,
    query: z.object({
      service,
      withBacklog: params.flag.describe('Also looks into the listen queues, which takes longer.'),
    }),
    answer: 'ReplicaUsage',
  },
  'POST /v1/counts': {
    summary: "Tells a balancer one second of another balancer's traffic in the pools with `scale`.",
    rights: ['socket', 'ring'],
    isCommand: false,
    body: z.object({
      balancer: z.string().describe('The sender.'),
      pools: z.array(
        z.object({
          pool: z.string(),
          arrived: amount,
          good: amount,
          failed: amount,
          inFlight: amount,
          excess: amount,
          queued: amount,
          tunnels: amount,
        }),
      ),
    }),
    answer: 'CountsNoted',
    isIdempotent: true,
    isForBalancers: true,
  },
  'GET /v1/in-traffic': {
    summary:
      'Counts the servers of each host that get requests. A host asks before it drains a surplus replica.',
    rights: ['socket', 'ring'],
    isCommand: false,
    query: z.object({ pool: poolName }),
    answer: 'ServersInTraffic',
    answerBytesMax: 128 * KIB,
    isForBalancers: true,
    showsSecrets: true,
  },
  'GET /v1/outlier': {
    summary:
      'Tells whether this balancer finds that a server hangs or fails. Its host asks before it replaces it.',
    rights: ['socket', 'ring'],
    isCommand: false,
    query: z.object({
      pool: poolName,
      host: params.text.describe('The name of a member.'),
      port: params.wholeNumber(),
    }),
    answer: 'OutlierOpinion',
    isForBalancers: true,
  },
  'GET /v1/address-report': {
    summary: "Returns this balancer's part in the shared addresses, for the other balancers.",
    rights: ['balancer'],
    query: z.object({
      since: params
        .wholeNumber()
        .optional()
        .describe('Waits up to 250 ms for a report with another `version` than this.'),
    }),
    answer: 'PeerAddressReport',
    answerBytesMax: 64 * KIB,
    isForBalancers: true,
    showsSecrets: true,
  },
  'GET /v1/certificates': {
    summary: 'Returns the certificates with their private keys.',
    rights: ['balancer'],
    answer: 'SharedCertificates',
    answerBytesMax: 8 * MIB, // 1000 certificates with their keys
    showsSecrets: true,
  },
} as const satisfies Readonly<Record<`${'GET' | 'POST' | 'DELETE'} /${string}`, ApiRoute>>

/** Returns the row for a method and a path, such as `GET /v1/status`. */
export function routeOf(endpoint: string): ApiRoute | undefined {
  return Object.hasOwn(ROUTES, endpoint) ? ROUTES[endpoint as keyof typeof ROUTES] : undefined
}
