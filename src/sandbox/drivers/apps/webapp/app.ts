import { randomUUID } from 'node:crypto'
import express, { type Express, type NextFunction, type Request, type Response } from 'express'
import session from 'express-session'
// Your own application would import this from 'muster/ledger'.
import { openLedger } from '../../../../operator/ledger/index.ts'
import { BoundedSessionStore } from './bounded-session-store.ts'

declare module 'express-session' {
  interface SessionData {
    views: number
  }
}

/** The identity that this server reports in its responses, and the location of its ledger. */
export interface WebappConfig {
  /** Returned in the `ip` field and the `x-backend-ip` header. */
  readonly ip: string
  /** Returned in the `host` field and the `x-backend-name` header. */
  readonly host: string
  readonly tag: string
  /**
   * The file to which the ID of every executed POST is appended. The ID is written before the response
   * is sent, so that it is recorded even if the server is killed right afterwards. Several servers may
   * share a file. Without a file, the IDs are kept in memory. In both cases, `GET /.muster/ledger`
   * lists them.
   */
  readonly ledgerPath?: string
}

/** Longest delay that `POST /delay` accepts, in milliseconds. */
const DELAY_MS_MAX = 600_000
/** IDs must be short and printable, so that each ID takes exactly one line in the ledger. */
const ID_PATTERN = /^[\x21-\x7e]{1,128}$/

/**
 * Creates the sample application.
 * - `GET /` returns the server's identity and the number of requests in this session.
 * - `POST /` does the same, and records the request's ID in the ledger.
 * - `POST /delay` sets a delay for all later requests.
 */
export function createApp(config: WebappConfig): Express {
  const app = express()
  const file = config.ledgerPath === undefined ? {} : { file: config.ledgerPath }
  const ledger = openLedger({ ...file, idOf: request => parseRequestId(request as Request) })
  let delayMs = 0
  app.disable('x-powered-by').disable('etag')
  app.use((_request, response, next) => {
    response.set({
      'x-backend-ip': config.ip,
      'x-backend-name': config.host,
      'cache-control': 'no-store',
    })
    next()
  })
  app.use(
    express.json({ limit: '16kb' }),
    express.urlencoded({ extended: false, limit: '16kb' }),
    express.text(),
    // Like a real application, act on an upload only once it is complete.
    express.raw({ type: () => true, limit: '1mb' }),
  )
  app.post('/delay', (request, response) => {
    const wanted = parseDelayMs(request)
    if (wanted === undefined) {
      response
        .status(400)
        .json({ error: `send { "ms": 0 to ${DELAY_MS_MAX} } as JSON, form, text or ?ms=` })
      return
    }
    delayMs = wanted
    response.json({ delayMs })
  })
  app.use((_request, _response, next) => {
    if (delayMs === 0) next()
    else setTimeout(() => next(), delayMs)
  })
  app.use(
    session({
      name: 'NODESESSID',
      // A hardcoded secret is fine, because the session only holds a counter. All servers use the same
      // secret, so that they accept each other's cookies.
      secret: 'sample',
      resave: false,
      saveUninitialized: true,
      store: new BoundedSessionStore(),
    }),
  )
  app.use(ledger.middleware)
  app.get('/', (request, response) => respond(config, request, response))
  app.post('/', (request, response) => {
    if (parseRequestId(request) === undefined) {
      response.status(400).json({ error: 'a POST needs an id: ?id=, { "id": … } or x-ledger-id' })
      return
    }
    respond(config, request, response)
  })
  app.use(
    (
      failure: { status?: number; message: string },
      request: Request,
      response: Response,
      _n: NextFunction,
    ) => {
      // Log the load balancer's request ID, so that `muster logs --all-hosts --grep ID` shows this line
      // next to the request.
      const id = request.get('x-request-id') ?? '-'
      console.error(`request ${id} has failed: ${JSON.stringify(failure.message)}`)
      response.status(failure.status ?? 500).json({ error: failure.message })
    },
  )
  return app
}

function respond(config: WebappConfig, request: Request, response: Response): void {
  request.session.views = (request.session.views ?? 0) + 1
  response.json({
    hello: 'world',
    ip: config.ip,
    host: config.host,
    tag: config.tag,
    sessionViews: request.session.views,
    id: parseRequestId(request) ?? randomUUID(),
  })
}

/**
 * Returns the ID that the client gave the request, or undefined if it is missing or invalid. The
 * response echoes the ID, so that a ledger can match requests to responses.
 */
function parseRequestId(request: Request): string | undefined {
  const body: unknown = request.body
  const inBody = typeof body === 'object' && body !== null && 'id' in body ? body.id : undefined
  const given = request.query['id'] ?? inBody ?? request.get('x-ledger-id')
  const id = typeof given === 'number' ? String(given) : given
  return typeof id === 'string' && ID_PATTERN.test(id) ? id : undefined
}

function parseDelayMs(request: Request): number | undefined {
  const body: unknown = request.body
  const fields = typeof body === 'object' && body !== null ? (body as Record<string, unknown>) : {}
  const given =
    request.query['ms'] ??
    fields['ms'] ??
    fields['delay'] ??
    (typeof body === 'string' ? body : undefined)
  const ms = typeof given === 'string' && given.trim() !== '' ? Number(given) : given
  return typeof ms === 'number' && ms >= 0 && ms <= DELAY_MS_MAX ? ms : undefined
}
