/**
 * Simulates a hosting provider whose API routes the virtual IP to the load balancer that requests it.
 */
import { once } from 'node:events'
import { createServer } from 'node:http'
import { ADDRESS, type Host } from './host.ts'
import { sh } from './shell.ts'

/** The network of the rented servers. Its addresses are public, so `muster deploy` sets up the tunnel. */
export const PUBLIC_NETWORK = '203.0.113'
const API = { host: `${PUBLIC_NETWORK}.100`, port: 8080 }

export const HOOK = `#!/mnt/node
const { MUSTER_ACTION: action, MUSTER_PUBLIC_IPV4: ip } = process.env
fetch(\`http://${API.host}:${API.port}/\${action}/\${ip}\`, { signal: AbortSignal.timeout(5_000) }).then(({ ok }) => process.exit(ok ? 0 : 1))
`

export class Provider implements Disposable {
  /** The name of the load balancer that currently holds the virtual IP. */
  holder: string | undefined
  readonly #server = createServer()

  static async start(balancers: readonly Host[]): Promise<Provider> {
    const provider = new Provider()
    await sh(`ip addr add ${API.host}/24 dev site`)
    const activate = async (url: string | undefined) => {
      const balancer = balancers.find(({ ip }) => url === `/activate/${ip}`)
      if (balancer !== undefined) await sh(`ip route replace ${ADDRESS} via ${balancer.ip}`)
      provider.holder = balancer?.name ?? provider.holder
    }
    provider.#server.on('request', ({ url }, response) => void activate(url).then(() => response.end()))
    await once(provider.#server.listen(API), 'listening')
    return provider
  }

  [Symbol.dispose](): void {
    this.#server.close()
  }
}
