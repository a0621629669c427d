import * as z from 'zod'
import { type InternalRoutes, KIB, MIB, params } from '../../cluster/api/server.ts'
import { DEPLOY_ENDS, HOST_NAME, PATH, WATCH_MS_MAX } from './constants.ts'

const HOSTS_AT_ONCE_MAX = 100
/** The longest wait for news. Another agent may pass the request on, so the wait must end before that agent's timeout. */
const WAIT_MS_MAX = 5_000

/** The number of first events or lines to leave out. */
const after = params.wholeNumber().optional()
const responses = () => import('./responses.ts')

export const DEPLOY_ROUTES = {
  /** Starts the deploy of an offered release. If a deploy of the application runs already, returns that one. */
  'POST /internal/application-deploy': {
    rights: ['socket'],
    body: z.object({
      id: params.shortText,
      application: params.text,
      number: z.int().min(1),
      hosts: z.array(z.string()).min(1), // the hosts that have the offer. This host is one of them
      atOnce: z.int().min(1).max(HOSTS_AT_ONCE_MAX).optional(),
      watchFor: z.int().min(0).max(WATCH_MS_MAX).optional(), // in ms. Default: by the traffic
      skipsPreDeploy: z.boolean(),
      ignoresErrors: z.boolean().optional(), // no response fails the release
    }),
    response: async () => (await responses()).DeployBegun,
  },
  /** Returns the progress of a deploy. Only the agent that has started the deploy knows it. */
  'GET /internal/deploy': {
    rights: ['socket', 'cluster'],
    isCommand: true, // it has the output of the migration
    query: z.object({
      service: params.text, // the application
      id: params.optionalText, // default: its newest deploy
      after, // default: no events
      wait: params.wait(WAIT_MS_MAX), // with `after`: how long to wait for news
    }),
    response: async () => (await responses()).DeployReport,
    responseBytesMax: 2 * MIB,
  },
  /** Ends a deploy at once, as Ctrl-C does. A migration is stopped, and the hosts go back. */
  'POST /internal/deploy-interrupt': {
    rights: ['socket'],
    query: z.object({ id: params.shortText }),
    response: 'StopBegun',
  },
  /** Tells a balancer how far a deploy is. */
  'POST /internal/deploy-progress': {
    rights: ['socket', 'cluster'],
    isCommand: true,
    query: z
      .object({
        id: params.shortText, // tells two deploys of one application apart
        service: params.shortText,
        number: params.wholeNumber().optional(), // the number of the deploy
        user: params.optionalShortText,
        done: params.wholeNumber(), // a number of hosts, like `total`
        total: params.wholeNumber(z.int().min(1, 'at least 1')),
        now: params.optionalShortText, // the hosts that switch now, as a text for people
        stoppedBy: params.optionalShortText, // a person, perhaps on another balancer
        problem: params.optionalShortText,
        end: z.enum(DEPLOY_ENDS).optional(),
      })
      .refine(({ done, total }) => done <= total, { path: ['done'], error: 'at most total' }),
    response: async () => (await responses()).DeployNoted,
    isIdempotent: true,
  },
  /** Starts a service's command `pre_deploy`, as the offered deploy with the number `deploy` has it. */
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
  /** Returns the servers of some pools, and their responses after a position in the access log. */
  'GET /internal/pool-traffic': {
    rights: ['socket', 'cluster'],
    isCommand: true, // it has parts of the access log
    isForBalancers: true,
    query: z.object({ pools: params.text, after }), // with commas. Without `after`: the recent responses
    response: async () => (await responses()).PoolTraffic,
    responseBytesMax: 8 * MIB,
  },
  /** Sends a GET through HAProxy to one server of a pool. */
  'POST /internal/own-request': {
    rights: ['socket', 'cluster'],
    isCommand: true,
    isForBalancers: true,
    query: z.object({
      pool: params.text,
      address: params.text,
      host: z.string().regex(HOST_NAME).optional(), // default: the balancer's address
      path: z.string().regex(PATH),
      isHttps: params.flag,
    }),
    response: async () => (await responses()).OwnResponse,
    isIdempotent: true,
  },
} as const satisfies InternalRoutes
