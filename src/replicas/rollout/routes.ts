import * as z from 'zod'
import { type InternalRoutes, KIB, MIB, params } from '../../cluster/api/server.ts'
import { DEPLOY_OUTCOMES, HOST_NAME, PATH, CANARY_MS_MAX } from './constants.ts'

const HOSTS_AT_ONCE_MAX = 100
/**
 * The longest time that a request may wait for a change. Another agent may be forwarding the request,
 * so the wait must be shorter than that agent's timeout.
 */
const WAIT_MS_MAX = 5_000

/** How many events or lines to skip, because the caller has already seen them. */
const after = params.wholeNumber().optional()
const responses = () => import('./responses.ts')

export const DEPLOY_ROUTES = {
  /**
   * Starts deploying an offered release. If the application is already being deployed, returns that
   * deploy instead.
   */
  'POST /internal/application-deploy': {
    rights: ['socket'],
    body: z.object({
      id: params.shortText,
      application: params.text,
      number: z.int().min(1),
      hosts: z.array(z.string()).min(1), // The hosts that have the offer, including this host.
      atOnce: z.int().min(1).max(HOSTS_AT_ONCE_MAX).optional(),
      // The canary check's duration in ms. By default, it depends on the traffic.
      watchFor: z.int().min(0).max(CANARY_MS_MAX).optional(),
      skipsPreDeploy: z.boolean(),
      ignoresErrors: z.boolean().optional(), // If true, error responses don't fail the release.
    }),
    response: async () => (await responses()).DeployBegun,
  },
  /** Returns the progress of a deploy. Only the agent that started the deploy has this information. */
  'GET /internal/deploy': {
    rights: ['socket', 'cluster'],
    // The response includes the migration's output, so only members in `cluster.allow_commands_from`
    // may call this.
    isCommand: true,
    query: z.object({
      service: params.text, // The application's name.
      id: params.optionalText, // Defaults to the application's newest deploy.
      after, // If omitted, no events are returned.
      wait: params.waitTimeSchema(WAIT_MS_MAX), // How long to wait for a change. Requires `after`.
    }),
    response: async () => (await responses()).DeployReport,
    responseBytesMax: 2 * MIB,
  },
  /**
   * Interrupts a deploy immediately, as Ctrl-C does. A running migration is stopped, and the hosts roll
   * back.
   */
  'POST /internal/deploy-interrupt': {
    rights: ['socket'],
    query: z.object({ id: params.shortText }),
    response: 'StopBegun',
  },
  /** Reports a deploy's progress to a load balancer. */
  'POST /internal/deploy-progress': {
    rights: ['socket', 'cluster'],
    isCommand: true,
    query: z
      .object({
        id: params.shortText, // Distinguishes deploys of the same application.
        service: params.shortText,
        number: params.wholeNumber().optional(), // The deploy number.
        user: params.optionalShortText,
        done: params.wholeNumber(), // How many of the `total` hosts have switched.
        total: params.wholeNumber(z.int().min(1, 'at least 1')),
        now: params.optionalShortText, // A human-readable list of the hosts that are switching now.
        // The user who stopped the deploy, possibly on another load balancer.
        stoppedBy: params.optionalShortText,
        problem: params.optionalShortText,
        end: z.enum(DEPLOY_OUTCOMES).optional(),
      })
      .refine(({ done, total }) => done <= total, { path: ['done'], error: 'at most total' }),
    response: async () => (await responses()).DeployNoted,
    isIdempotent: true,
  },
  /**
   * Starts a service's `pre_deploy` command, as configured in the offered deploy whose number is
   * `deploy`.
   */
  'POST /internal/pre-deploy': {
    rights: ['socket', 'cluster'],
    isCommand: true,
    query: z.object({
      service: params.text,
      user: params.optionalText,
      deploy: params.wholeNumber(z.int().min(1)),
    }),
    response: async () => (await responses()).PreDeployBegun,
  },
  'GET /internal/pre-deploy': {
    rights: ['socket', 'cluster'],
    isCommand: true,
    query: z.object({ id: params.text, after }),
    response: async () => (await responses()).PreDeployReport,
    responseBytesMax: 512 * KIB,
  },
  'DELETE /internal/pre-deploy': {
    rights: ['socket', 'cluster'],
    isCommand: true,
    query: z.object({ id: params.text }),
    response: 'StopBegun',
  },
  /**
   * Returns the servers of the given pools, and the requests that they handled after a position in the
   * access log.
   */
  'GET /internal/pool-traffic': {
    rights: ['socket', 'cluster'],
    // The response includes parts of the access log, so only members in `cluster.allow_commands_from`
    // may call this.
    isCommand: true,
    isForBalancers: true,
    // `pools` is comma-separated. Without `after`, recent requests are returned.
    query: z.object({ pools: params.text, after }),
    response: async () => (await responses()).PoolTraffic,
    responseBytesMax: 8 * MIB,
  },
  /** Sends a GET request through HAProxy to a specific server of a pool. */
  'POST /internal/own-request': {
    rights: ['socket', 'cluster'],
    isCommand: true,
    isForBalancers: true,
    query: z.object({
      pool: params.text,
      address: params.text,
      host: z.string().regex(HOST_NAME).optional(), // Defaults to the load balancer's address.
      path: z.string().regex(PATH),
      isHttps: params.flag,
    }),
    response: async () => (await responses()).TestResponse,
    isIdempotent: true,
  },
} as const satisfies InternalRoutes
