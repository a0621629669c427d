import { createServer, isIP } from 'node:net'
import { hasCode, listenProblem } from '../../../base/tools/index.ts'
import { BindError } from '../config/errors.ts'

/**
 * Tests whether HAProxy can listen on these addresses, by listening on each `ip:port` for a
 * moment. `haproxy -c` does not test this, and when a reload fails, HAProxy refuses connections
 * for two seconds. Skips host names and unix sockets.
 * @param current the addresses that HAProxy uses now. A new worker can share their ports
 * @throws BindError
 */
export async function assertBindable(wanted: readonly string[], current: readonly string[] = []) {
  const currentPorts = new Set(current.map(address => /:(\d+)$/.exec(address)?.[1]))
  for (const address of wanted) {
    if (current.includes(address)) continue
    const found = /^(?:ipv[46]@)?\[?([^\]]*?)\]?:(\d{1,5})$/.exec(address)
    if (found === null) continue
    const [, host = '', port = ''] = found
    const ip = host === '' || host === '*' ? '0.0.0.0' : host
    if (isIP(ip) === 0) continue
    const failure = await bindFailure(ip, Number(port))
    if (failure === undefined) continue
    if (hasCode(failure, 'EADDRINUSE') && currentPorts.has(port)) continue // HAProxy itself uses it
    const reason = listenProblem(failure, { ip, port: Number(port) })
    throw new BindError(`cannot listen on ${address}: ${reason}. Nothing was changed`, address)
  }
}

/**
 * Tells whether the kernel has IPv6. The host needs no IPv6 address yet, because it may get one later.
 */
export async function hasIpv6(): Promise<boolean> {
  return (await bindFailure('::', 0)) === undefined
}

function bindFailure(ip: string, port: number): Promise<Error | undefined> {
  return new Promise(resolve => {
    const server = createServer()
    server.once('error', resolve)
    server.listen({ host: ip, port, exclusive: true, ipv6Only: true }, () =>
      server.close(() => resolve(undefined)),
    )
  })
}
