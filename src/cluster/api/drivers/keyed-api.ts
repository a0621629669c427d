import { chmod, rm } from 'node:fs/promises'
import { createServer, type ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import { hostname } from 'node:os'
import { type Address, type Clock, messageOf, Scope, type Timer } from '../../../base/tools/index.ts'
import { isFromOtherSite, isAllowedHostHeader, authorizeApiKeyRequest } from '../access.ts'
import { isMachineClientRole } from '../responses/constants.ts'
import type { KeyReport, Login } from '../responses/index.ts'
import { type AuditRecord, buildAuditRecord, isRecordedByHandler, RefusalLog } from '../audit.ts'
import { type ReceivedRequest, respond } from '../respond.ts'
import { findRoute } from '../route.ts'
import { ROUTES } from '../routes.ts'
import type { Keys } from './keys.ts'
import { type Page, readPage, sendPage } from './page.ts'
import { sendApiResponse, sendError } from './send.ts'
import { type ApiDeps, handleRequests, HTTP_LIMITS, listen } from './server.ts'
import { Streams } from './streams.ts'

interface KeyedApiDeps extends ApiDeps {
  readonly clock: Clock
  readonly keys: Keys
  /** Writes to the event log. */
  readonly record: (record: AuditRecord) => void
}

/**
 * The maximum number of open connections that haven't sent a valid key yet. When this limit is reached,
 * a new connection causes the oldest of them to be closed.
 */
const UNTRUSTED_MAX = 128
const UNTRUSTED_MS_MAX = 5_000
const NO_KEY = 'the key is missing, expired or revoked; to get a new one, run: muster dashboard'
const NO_CODE =
  'this link was already used, has expired, or is for another host; to get a new one, run: muster dashboard'

/**
 * Serves the dashboard's HTML page to anyone, and the API to callers that have an API key. It can
 * listen on several addresses.
 */
export class KeyedApi implements AsyncDisposable {
  readonly #deps: KeyedApiDeps
  readonly #servers = new Scope()
  readonly #streams = new Streams()
  readonly #refusals: RefusalLog
  readonly #untrusted = new Map<Socket, Timer>()
  #page: Promise<Page> | undefined

  constructor(deps: KeyedApiDeps) {
    this.#deps = deps
    this.#refusals = new RefusalLog(deps.clock, deps.record)
  }

  /**
   * Starts listening on a TCP address.
   * @throws the system error if the address can't be bound
   */
  async listen({ ip, port }: Address): Promise<void> {
    await this.#serve({ host: ip, port }, ['localhost', hostname().toLowerCase()])
  }

  /**
   * Listens on a Unix socket to which HAProxy forwards requests for the dashboard. Any local user may
   * connect to the socket, just as they could to a loopback port.
   * @param host the domain under which HAProxy serves the dashboard
   * @throws the system error if the socket can't be created
   */
  async listenForProxy(path: string, host: string): Promise<void> {
    await rm(path, { force: true })
    await this.#serve({ path }, [host])
    await chmod(path, 0o666)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#streams[Symbol.asyncDispose]()
    await this.#servers[Symbol.asyncDispose]()
    this.#refusals[Symbol.dispose]()
  }

  async #serve(where: Parameters<typeof listen>[1], hostNames: readonly string[]): Promise<void> {
    const server = createServer(HTTP_LIMITS)
    server.on('connection', (socket: Socket) => this.#addUntrustedSocket(socket))
    const closing = handleRequests(server, this.#deps.log, (request, response) =>
      this.#handleRequest(request, response, hostNames),
    )
    await listen(server, where)
    this.#servers.use(closing)
  }

  async #handleRequest(
    request: ReceivedRequest,
    response: ServerResponse,
    hostNames: readonly string[],
  ) {
    const { keys } = this.#deps
    const { headers, socket } = response.req
    const endpoint = `${request.method} ${request.path}`
    const secret = /^Bearer +(\S+)$/i.exec(headers.authorization ?? '')?.[1] ?? ''
    const key = keys.find(secret)
    response.setHeader('cache-control', 'no-store').setHeader('x-content-type-options', 'nosniff')
    if (key === undefined) response.setHeader('connection', 'close')
    else this.#removeUntrustedSocket(socket)

    // Skip the `Host` check for programs such as Prometheus, which may reach this host under any
    // domain. The check prevents DNS rebinding attacks, and those only work through a browser.
    if (!isMachineClientRole(key?.role) && !isAllowedHostHeader(headers.host, hostNames)) {
      const advice = `use an IP address, or ${hostNames.join(' or ')}`
      return this.#refuse(response, 403, `the Host header does not match this machine; ${advice}`)
    }
    // Serve the dashboard's HTML before the cross-site check, because it contains no data and any site
    // may link to it.
    if (endpoint === 'GET /' || endpoint === 'HEAD /') return await this.#sendDashboardPage(response)
    if (isFromOtherSite(headers))
      return this.#refuse(response, 403, 'requests from other sites are not allowed')
    if (endpoint === 'POST /v1/login') return await this.#logIn(response, secret)
    if (key === undefined) return this.#refuse(response, 401, NO_KEY)
    await this.#handleRequestWithKey(request, response, key, () => keys.find(secret) !== undefined)
  }

  /**
   * Responds to a request that has a valid key. If the request performs an action, this makes sure that
   * the event log records it, together with the name of the key's user.
   */
  async #handleRequestWithKey(
    request: ReceivedRequest,
    response: ServerResponse,
    key: KeyReport,
    isKeyValid: () => boolean,
  ) {
    const { log, record } = this.#deps
    const backend = this.#deps.backend()
    const actor = `${key.user}@${backend?.node ?? hostname()}, dashboard`
    const audit = findRoute(ROUTES, `${request.method} ${request.path}`)?.audit
    const query = new URLSearchParams(request.query)
    const access = authorizeApiKeyRequest(request, key.role)
    if ('refusal' in access) {
      if (audit) this.#refusals.recordForbidden(buildAuditRecord(audit, actor, query, access.refusal))
      return sendApiResponse(response, access.refusal)
    }
    query.set('user', actor)
    const result = await respond(access.route, { ...request, query }, backend, log)
    const isForThisNode = (query.get('node') || backend?.node) === backend?.node
    if (audit && !(isForThisNode && isRecordedByHandler(audit, result)))
      record(buildAuditRecord(audit, actor, query, result))
    this.#streams.send(response, result, access.route, isKeyValid)
  }

  async #logIn(response: ServerResponse, code: string): Promise<void> {
    const key = await this.#deps.keys.exchangeCodeForKey(code)
    if (key === undefined) return this.#refuse(response, 401, NO_CODE)
    const { secret, user, role, untilMs } = key
    const body: Login = { key: secret, user, role, untilMs }
    sendApiResponse(response, { status: 200, body }, ROUTES['POST /v1/login'])
  }

  async #sendDashboardPage(response: ServerResponse): Promise<void> {
    try {
      sendPage(response, await (this.#page ??= readPage()))
    } catch (failure) {
      this.#page = undefined
      this.#deps.log.debug({ reason: messageOf(failure) }, 'cannot read the dashboard page')
      sendError(response, 500, "the agent cannot read the file dist/page.html.br in Muster's package")
    }
  }

  #refuse(response: ServerResponse, status: 401 | 403, error: string): void {
    this.#refusals.countRefusal()
    if (status === 401) response.setHeader('www-authenticate', 'Bearer')
    sendError(response, status, error)
  }

  #addUntrustedSocket(socket: Socket): void {
    const [oldest] = this.#untrusted.keys()
    if (oldest !== undefined && this.#untrusted.size >= UNTRUSTED_MAX) {
      oldest.destroy()
      this.#removeUntrustedSocket(oldest)
    }
    const timer = this.#deps.clock.after(UNTRUSTED_MS_MAX, () => socket.destroy())
    this.#untrusted.set(socket, timer)
    socket.once('close', () => this.#removeUntrustedSocket(socket))
  }

  #removeUntrustedSocket(socket: Socket): void {
    this.#untrusted.get(socket)?.cancel()
    this.#untrusted.delete(socket)
  }
}
