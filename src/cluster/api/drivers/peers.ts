/**
 * HTTPS between the agents of a cluster. It uses TLS 1.3 with a pre-shared key, so no certificates are
 * needed. The pre-shared key is derived from the cluster key, which means that only agents with the
 * cluster key can send or respond to requests. Requests that only load balancers may send use a key
 * derived from the balancer key instead.
 */
import { hkdfSync } from 'node:crypto'
import type { IncomingMessage } from 'node:http'
import { Agent, createServer, request } from 'node:https'
import type { Duplex } from 'node:stream'
import { createSecureContext, type PeerCertificate } from 'node:tls'
import {
  type Address,
  type Clock,
  formatAddress,
  hasCode,
  limitConnections,
  memoize,
  messageOf,
  createNetworkMatcher,
  stripIpv4MappedPrefix,
} from '../../../base/tools/index.ts'
import { authorizeAgentRequest } from '../access.ts'
import type { AskOptions, RawResponse, RawRequest, RouteTable } from '../endpoints.ts'
import { InvalidResponseError, PeerUnreachableError } from '../errors.ts'
import { type ReceivedRequest, respond } from '../respond.ts'
import { findRoute } from '../route.ts'
import { sendJsonRequest, UnreadableResponseError } from './response.ts'
import { sendApiResponse } from './send.ts'
import { type ApiDeps, handleRequests, HTTP_LIMITS, listen } from './server.ts'

/** The keys of the cluster, the primary key first. They can change while the agent runs. */
export interface ClusterKeys {
  readonly keys: readonly Uint8Array[]
}

/** Translates the requests and responses that are exchanged with agents of other versions. */
export interface Translator {
  /** Sends a request to the agent on `node`. The response isn't validated yet. */
  ask(
    node: string,
    request: RawRequest,
    send: (request: RawRequest) => Promise<RawResponse>,
  ): Promise<RawResponse>
  /** Responds to another agent's request, which has been authorized. */
  respond(
    request: ReceivedRequest,
    handle: (request: ReceivedRequest) => Promise<RawResponse>,
  ): Promise<RawResponse>
}

interface PeerApiDeps extends ApiDeps {
  readonly translator?: Translator | undefined
  readonly routes: RouteTable
  /** The balancer key. Only a client with this key may fetch certificates or open a stream. */
  readonly balancerKey?: Uint8Array | undefined
  /** The setting `cluster.allow_commands_from`. */
  readonly commandsFrom?: readonly string[] | undefined
  /**
   * Handles another agent's `openPeerStream`. Returns the function that takes over the stream, or
   * undefined to refuse the stream.
   */
  readonly acceptStream?: (path: string) => ((stream: Duplex) => void) | undefined
}

const UPGRADE = { connection: 'upgrade', upgrade: 'muster' }
/**
 * The TLS options. `ca` is empty because Node would otherwise load the certificates of all public
 * authorities.
 */
const TLS = { minVersion: 'TLSv1.3' as const, ciphers: 'TLS_AES_128_GCM_SHA256:PSK', ca: [] }
/**
 * The TLS context that all outgoing connections share. By default, Node would create one context per
 * connection, and be slow to free them.
 */
const CLIENT_CONTEXT = createSecureContext(TLS)
const USER_CHARACTERS_MAX = 60
const HANDSHAKE_MS_MAX = 5_000
/**
 * The default timeout for a request to another agent. The slowest request, `GET /v1/logs`, waits for up
 * to 5 s.
 */
export const ASK_TIMEOUT_MS = 9_000
/** The default of a route's `responseBytesMax`. */
const RESPONSE_BYTES_MAX = 16 * 1024
/**
 * The time after which the client closes an idle connection. The client must close before the server
 * does, and Node's server closes after 5 s.
 */
const IDLE_MS_MAX = 4_000

/**
 * Serves the part of the API that other agents may use.
 * @throws the system error if the address can't be bound
 */
export async function startPeerApi(
  address: Address,
  cluster: ClusterKeys,
  deps: PeerApiDeps,
  isMember: (ip: string) => boolean = () => false,
): Promise<AsyncDisposable> {
  const balancerSecret = deps.balancerKey && derivePsk(deps.balancerKey)
  /**
   * Maps each connection to the identity of its pre-shared key. A client can offer several identities,
   * and `pskCallback` is called for each of them. Only the last identity is kept, because it is the
   * only one that the handshake authenticates.
   */
  const identities = new WeakMap<object, string>()
  const isBalancer = (socket: object) =>
    balancerSecret !== undefined && identities.get(socket) === balancerSecret.identity
  // During a key rotation, the other agent may still use the previous key.
  const findSecret = (identity: string | undefined) =>
    [balancerSecret, ...cluster.keys.map(derivePsk)].find(known => known?.identity === identity)
  const server = createServer({
    ...TLS,
    ...HTTP_LIMITS,
    handshakeTimeout: HANDSHAKE_MS_MAX,
    pskCallback: (socket, identity) => {
      identities.set(socket, identity)
      return findSecret(identity)?.psk ?? null
    },
  })
  const mayCommand = createNetworkMatcher(deps.commandsFrom)
  const closing = handleRequests(server, deps.log, async (request, response) => {
    const { socket } = response.req
    // Close the connection if the key that authenticated it has been removed from this agent since the
    // handshake. A legitimate agent will reconnect with its new key.
    if (findSecret(identities.get(socket)) === undefined) return void socket.destroy()
    const ip = stripIpv4MappedPrefix(socket.remoteAddress ?? '?')
    const attributedRequest = { ...withSenderIp(request, ip), isRestricted: !mayCommand(ip) }
    const access = authorizeAgentRequest(
      deps.routes,
      attributedRequest,
      isBalancer(socket),
      deps.backend()?.node,
    )
    if ('refusal' in access) return sendApiResponse(response, access.refusal)
    const handle = (received: ReceivedRequest) =>
      respond(access.route, received, deps.backend(), deps.log)
    const result = deps.translator?.respond(attributedRequest, handle) ?? handle(attributedRequest)
    sendApiResponse(response, await result, access.route)
  })
  server.on('upgrade', ({ url = '' }: IncomingMessage, stream: Duplex) => {
    stream.on('error', () => stream.destroy())
    const handleStream = isBalancer(stream) ? deps.acceptStream?.(url) : undefined
    if (handleStream === undefined)
      return void stream.end('HTTP/1.1 403 \r\n\r\n', () => stream.destroy())
    stream.write(`HTTP/1.1 101 \r\nconnection: upgrade\r\nupgrade: ${UPGRADE.upgrade}\r\n\r\n`)
    handleStream(stream)
  })
  server.on('secureConnection', limitConnections(server, isMember))
  await listen(server, { host: address.ip, port: address.port })
  return closing
}

/**
 * Sends requests to other agents, authenticated with the first key in `ClusterKeys`. One idle
 * connection per agent is kept open for 4 s.
 */
export class PeerClient implements Disposable {
  readonly #cluster: ClusterKeys
  readonly #routes: RouteTable
  readonly #clock: Clock
  /**
   * The connection pool. TLS session resumption is disabled, so that every connection has to
   * authenticate with the key.
   */
  readonly #connections = new Agent({
    keepAlive: true,
    maxFreeSockets: 1,
    timeout: IDLE_MS_MAX,
    maxCachedSessions: 0,
  })

  constructor(cluster: ClusterKeys, routes: RouteTable, clock: Clock) {
    this.#cluster = cluster
    this.#routes = routes
    this.#clock = clock
  }

  /**
   * Sends a request to another agent, and returns its response without validating it.
   * @throws PeerUnreachableError if the agent doesn't respond
   * @throws InvalidResponseError if the response isn't JSON, or is too large for its route
   */
  async send(
    node: string,
    address: Address,
    raw: RawRequest,
    { timeoutMs = ASK_TIMEOUT_MS, signal }: AskOptions = {},
  ): Promise<RawResponse> {
    const { method, path, body } = raw
    const route = findRoute(this.#routes, `${method} ${path.split('?')[0]}`)
    const bytesMax = route?.responseBytesMax ?? RESPONSE_BYTES_MAX
    const key = this.#cluster.keys[0] as Uint8Array
    // The other agent may close an idle connection just as a request is sent over it, so only reuse a
    // pooled connection for requests that are safe to retry.
    const agent = (method === 'GET' || route?.isIdempotent === true) && this.#connections
    const options = {
      ...buildTlsClientOptions(address, key),
      method,
      path,
      agent,
      timeout: timeoutMs,
      signal,
    }
    let outgoing = request(options)
    const timer = this.#clock.after(timeoutMs, () => outgoing.destroy(new Error('no response in time')))
    try {
      return await sendJsonRequest(outgoing, body, bytesMax).catch((failure: unknown) => {
        if (!outgoing.reusedSocket || !hasCode(failure, 'ECONNRESET')) throw failure
        outgoing = request(options)
        return sendJsonRequest(outgoing, body, bytesMax)
      })
    } catch (cause) {
      if (cause instanceof UnreadableResponseError) throw new InvalidResponseError(node, cause.message)
      throw new PeerUnreachableError(describeUnreachablePeer(node, address, cause), { cause })
    } finally {
      timer.cancel()
    }
  }

  [Symbol.dispose](): void {
    this.#connections.destroy()
  }
}

/**
 * Opens a byte stream to another load balancer's agent, using HTTP `Upgrade`. The caller must close the
 * stream.
 * @throws if the connection fails or the agent refuses the stream
 */
export function openPeerStream(
  address: Address,
  balancerKey: Uint8Array,
  path: string,
  signal: AbortSignal,
): Promise<Duplex> {
  return new Promise((resolve, reject) => {
    const outgoing = request({
      ...buildTlsClientOptions(address, balancerKey),
      path,
      headers: UPGRADE,
      signal,
    })
    outgoing.on('upgrade', (_response, stream, firstBytes) => {
      stream
        .setTimeout(0)
        .setNoDelay()
        .on('error', () => stream.destroy())
      stream.unshift(firstBytes)
      resolve(stream)
    })
    outgoing.on('response', () => outgoing.destroy(new Error('its agent refused the stream')))
    outgoing.on('timeout', () => outgoing.destroy(new Error('no response in time')))
    outgoing.on('error', reject).end()
  })
}

function buildTlsClientOptions({ ip, port }: Address, key: Uint8Array) {
  return {
    secureContext: CLIENT_CONTEXT,
    host: ip,
    port,
    agent: false,
    timeout: ASK_TIMEOUT_MS,
    pskCallback: () => derivePsk(key),
    // Reject any server that presents a certificate. An attacker who doesn't have the pre-shared key
    // could otherwise complete the handshake with a certificate for some public domain.
    checkServerIdentity: (_name: string, { raw }: Partial<PeerCertificate>) =>
      raw && new Error('it sent a certificate instead of authenticating with the pre-shared key'),
  }
}

/**
 * Appends the sender's IP address to the parameter `user`, for the event log. Another agent can fake the
 * user name, but not its address.
 */
function withSenderIp(request: ReceivedRequest, ip: string): ReceivedRequest {
  const query = new URLSearchParams(request.query)
  const user = (query.get('user') || 'operator').replaceAll(/\p{C}/gu, '').slice(0, USER_CHARACTERS_MAX)
  query.set('user', `${user} from ${ip}`)
  return { ...request, query, ip }
}

function describeUnreachablePeer(name: string, address: Address, cause: unknown): string {
  const where = `the agent on ${name} is not responding at ${formatAddress(address)}`
  // Match several words, because the TLS alert that a server sends for an unknown key has different
  // names in different OpenSSL versions.
  const isOtherKey = /alert|handshake|psk|decrypt/i.test(messageOf(cause))
  return isOtherKey
    ? `${where}: it has a different cluster key (cluster.encrypt)`
    : `${where}: ${messageOf(cause)}`
}

/**
 * Derives the TLS pre-shared key and its identity from a cluster key. The result is cached, because
 * each request is compared with up to 64 cluster keys.
 */
const derivePsk = memoize((clusterKey: Uint8Array) => {
  const derive = (purpose: string, bytes: number) =>
    Buffer.from(hkdfSync('sha256', clusterKey, '', `muster agents: ${purpose}`, bytes))
  return { psk: derive('key', 32), identity: derive('identity', 8).toString('hex') }
})
