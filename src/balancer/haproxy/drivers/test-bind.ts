import { createServer, isIP } from 'node:net'
import { hasCode, describeListenFailure } from '../../../base/tools/index.ts'
import { BindError } from '../config/errors.ts'

/**
 * Tests whether HAProxy can listen on these addresses, by briefly listening on each `ip:port`. This is
 * needed because `haproxy -c` doesn't test it, and a failed reload makes HAProxy refuse connections for
 * two seconds. Host names and Unix sockets are skipped.
 * @param current the addresses that HAProxy is listening on now, whose ports a new worker can share
 * @throws BindError
 */
export async function assertBindable(wanted: readonly string[], current: readonly string[] = []) {
  const currentPorts = new Set(current.map(address => /:(\d+)$/.exec(address)?.[1]))
  for (const address of wanted) {
    if (current.includes(address)) continue
    const match = /^(?:ipv[46]@)?\[?([^\]]*?)\]?:(\d{1,5})$/.exec(address)
    if (match === null) continue
    const [, host = '', port = ''] = match
    const ip = host === '' || host === '*' ? '0.0.0.0' : host
    if (isIP(ip) === 0) continue
    const failure = await tryBind(ip, Number(port))
    if (failure === undefined) continue
    if (hasCode(failure, 'EADDRINUSE') && currentPorts.has(port)) continue // HAProxy itself is using the port
    const reason = describeListenFailure(failure, { ip, port: Number(port) })
    throw new BindError(`cannot listen on ${address}: ${reason}. Nothing was changed`, address)
  }
}

/**
 * Returns true if the kernel supports IPv6. The host doesn't need to have an IPv6 address, because it
 * may get one later.
 */
export async function hasIpv6(): Promise<boolean> {
  return (await tryBind('::', 0)) === undefined
}

function tryBind(ip: string, port: number): Promise<Error | undefined> {
  return new Promise(resolve => {
    const server = createServer()
    server.once('error', resolve)
    server.listen({ host: ip, port, exclusive: true, ipv6Only: true }, () =>
      server.close(() => resolve(undefined)),
    )
  })
}
