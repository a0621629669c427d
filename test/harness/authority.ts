/**
 * An ACME certificate authority for tests. It runs a current `pebble` behind a proxy, together with the
 * DNS server from Debian's `pebble` package.
 */
import { once } from 'node:events'
import { appendFileSync, existsSync, readFileSync, writeFileSync } from 'node:fs'
import type { IncomingMessage, ServerResponse } from 'node:http'
import { createServer, get, request, type Server } from 'node:https'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { PEBBLE, programPath } from './programs.ts'
import type { Tier } from './tier.ts'
import { eventually } from './wait.ts'

const HOST = 200
const LETS_ENCRYPT = 'acme-v02.api.letsencrypt.org'
const PORTS = { proxy: 14_443, pebble: 14_000, management: 15_000, dns: 53, records: 8055 }

interface AuthorityOptions {
  /**
   * The IP address to listen on, which must be local to the test process. Default: one of the tier's
   * loopback addresses.
   */
  readonly ip?: string
  /** The lifetime of certificates, in seconds. Default: 90 days. */
  readonly lifetimeS?: number
  /**
   * The lifetime in seconds of each profile to offer instead of `lifetimeS`. If an order names no
   * profile, `pebble` picks one at random.
   */
  readonly profiles?: Readonly<Record<string, number>>
  /** Accepts every challenge without validating it. */
  readonly trustsAll?: boolean
  /** Always reuses a valid authorization, as Let's Encrypt does. */
  readonly remembers?: boolean
}

/** The proxy in front of `pebble` counts orders, and lets a test intercept or delay requests. */
export class TestAuthority implements AsyncDisposable {
  /** The `acme` section that makes an agent use this authority. */
  readonly settings: { readonly directory: string; readonly ca: string }
  /** The URL of the API that changes DNS records. */
  readonly recordsUrl: string
  /** The paths of all requests that `pebble` has accepted. */
  readonly paths: string[] = []
  /** The payloads of all requests for a new order, including those that `pebble` has refused. */
  readonly orderRequests: { readonly replaces?: string; readonly profile?: string }[] = []
  /**
   * A hook that can respond to a request in place of `pebble`. It returns true if it handled the
   * request.
   */
  answer: ((request: IncomingMessage, response: ServerResponse) => boolean) | undefined
  /**
   * A hook that is awaited after `pebble` has accepted a request, before the client gets the response.
   */
  beforeResponse: ((path: string) => Promise<void>) | undefined
  readonly #tier: Tier
  readonly #ip: string
  #proxy: Server | undefined

  private constructor(tier: Tier, ip = tier.ip(HOST)) {
    this.#tier = tier
    this.#ip = ip
    this.settings = { directory: `https://${this.#ip}:${PORTS.proxy}/dir`, ca: this.#path('tls.crt') }
    this.recordsUrl = `http://${this.#ip}:${PORTS.records}`
  }

  /** Starts the authority. Its processes are stopped with the tier. */
  static async start(tier: Tier, options: AuthorityOptions = {}): Promise<TestAuthority> {
    const authority = new TestAuthority(tier, options.ip)
    await authority.#start(options)
    return authority
  }

  /** The command that makes the processes in a mount namespace use this authority's DNS server. */
  get useDns(): [string, ...string[]] {
    return ['mount', '--bind', this.#path('resolv.conf'), '/etc/resolv.conf']
  }

  get orders(): number {
    return this.paths.filter(path => path === '/order-plz').length
  }

  /** Returns the root certificate of the certificates that this authority issues. */
  async root(): Promise<string> {
    const url = `https://${this.#ip}:${PORTS.management}/roots/0`
    const [response] = await once(get(url, { rejectUnauthorized: false }), 'response')
    return await text(response as IncomingMessage)
  }

  /** Sets the renewal window that `pebble` suggests for the first certificate in `pem`. */
  async suggestWindow(pem: string, start: Date, end: Date): Promise<void> {
    const url = `https://${this.#ip}:${PORTS.management}/set-renewal-info/`
    const [certificate] = /-----BEGIN CERT.*?END CERTIFICATE-----/s.exec(pem) ?? []
    const info = JSON.stringify({ suggestedWindow: { start, end } })
    const sent = request(url, {
      method: 'POST',
      headers: { 'user-agent': 'test' },
      ca: readFileSync(this.settings.ca),
    })
    sent.end(JSON.stringify({ Certificate: certificate, ARIResponse: info }))
    const [response] = (await once(sent, 'response')) as [IncomingMessage]
    const body = await text(response)
    if (response.statusCode !== 200) throw new Error(`pebble refused the renewal window: ${body}`)
  }

  /**
   * Makes the domain of Let's Encrypt resolve to this authority in the tier's DNS.
   * @returns An `acme` section that uses that domain.
   */
  async poseAsLetsEncrypt(): Promise<TestAuthority['settings']> {
    await this.point(LETS_ENCRYPT, [this.#ip])
    return { ...this.settings, directory: `https://${LETS_ENCRYPT}:${PORTS.proxy}/dir` }
  }

  /** Makes a domain resolve to the given hosts, each of which is a host number or an IP address. */
  async point(name: string, hosts: readonly (number | string)[]): Promise<void> {
    const addresses = hosts.map(host => (typeof host === 'string' ? host : this.#tier.ip(host)))
    const post = (path: string, body: object) =>
      fetch(`${this.recordsUrl}/${path}`, {
        method: 'POST',
        body: JSON.stringify({ host: name, ...body }),
      })
    await post('clear-a', {})
    await post('add-a', { addresses })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#proxy?.closeAllConnections()
    await new Promise(resolve => this.#proxy?.close(resolve))
  }

  async #start({
    lifetimeS = 90 * 86_400,
    profiles = { default: lifetimeS },
    trustsAll = false,
    remembers,
  }: AuthorityOptions): Promise<void> {
    if (!existsSync(PEBBLE))
      throw new Error('Pebble is missing: install Go, and run sh scripts/pebble.sh')
    const tier = this.#tier
    const at = (port: number) => `${this.#ip}:${port}`
    const certificate = this.settings.ca
    const privateKey = this.#path('tls.key')
    await tier.exec(
      'openssl',
      'req',
      '-x509',
      '-newkey',
      'ec',
      '-pkeyopt',
      'ec_paramgen_curve:P-256',
      '-nodes',
      '-subj',
      '/CN=pebble',
      '-addext',
      `subjectAltName=IP:${this.#ip},DNS:${LETS_ENCRYPT}`,
      '-days',
      '1',
      '-keyout',
      privateKey,
      '-out',
      certificate,
    )
    writeFileSync(this.#path('resolv.conf'), `nameserver ${this.#ip}\n`)
    await tier.exec(...this.useDns) // This only affects the tier's mount namespace.
    const pebble = {
      listenAddress: at(PORTS.pebble),
      managementListenAddress: at(PORTS.management),
      certificate,
      privateKey,
      httpPort: 80,
      tlsPort: 443,
      keyAlgorithm: 'ecdsa',
      profiles: Object.fromEntries(
        Object.entries(profiles).map(([name, validityPeriod]) => [name, { validityPeriod }]),
      ),
    }
    writeFileSync(this.#path('pebble.json'), JSON.stringify({ pebble }))
    tier.run('dns', [
      programPath('pebble-challtestsrv'),
      '-dns01',
      at(PORTS.dns),
      '-management',
      at(PORTS.records),
      '-http01=',
      '-https01=',
      '-tlsalpn01=',
      '-defaultIPv4=',
      '-defaultIPv6=',
    ])
    // By default, pebble rejects 5% of valid nonces and reuses only half of the valid authorizations.
    const env = {
      PEBBLE_VA_NOSLEEP: '1',
      PEBBLE_VA_ALWAYS_VALID: trustsAll ? '1' : '0',
      PEBBLE_AUTHZREUSE: remembers ? '100' : '50',
    }
    tier.run('pebble', [PEBBLE, '-config', this.#path('pebble.json'), '-dnsserver', at(PORTS.dns)], env)
    const tls = { cert: readFileSync(certificate), key: readFileSync(privateKey) }
    this.#proxy = createServer(tls, (incoming, response) => this.#forward(incoming, response))
    await once(this.#proxy.listen(PORTS.proxy, this.#ip), 'listening')
    await eventually(
      () => Promise.all([this.root(), fetch(this.recordsUrl)]),
      () => true,
    )
    // Load balancers only copy certificates from each other if a trusted root signed them.
    appendFileSync(certificate, await this.root())
  }

  #forward(incoming: IncomingMessage, response: ServerResponse): void {
    if (this.answer?.(incoming, response) === true) return
    const { method, url: path = '', headers } = incoming
    const options = {
      host: this.#ip,
      port: PORTS.pebble,
      method,
      path,
      headers: { ...headers, connection: 'keep-alive' }, // Avoids a TLS handshake for each request.
      rejectUnauthorized: false,
      servername: '',
    }
    const pass = async (answer: IncomingMessage) => {
      const status = answer.statusCode ?? 502
      if (status < 400) this.paths.push(path)
      if (status < 400) await this.beforeResponse?.(path)
      answer.pipe(response.writeHead(status, answer.headers))
    }
    if (path === '/order-plz') this.#recordOrderRequest(incoming)
    const outgoing = request(options, answer => void pass(answer))
    incoming.pipe(outgoing).on('error', () => response.destroy())
  }

  #recordOrderRequest(incoming: IncomingMessage): void {
    const chunks: Buffer[] = []
    incoming.on('data', (chunk: Buffer) => chunks.push(chunk))
    incoming.on('end', () => {
      const { payload } = JSON.parse(Buffer.concat(chunks).toString()) as { payload: string }
      this.orderRequests.push(JSON.parse(Buffer.from(payload, 'base64url').toString()))
    })
  }

  #path(name: string): string {
    return join(this.#tier.directory, name)
  }
}
