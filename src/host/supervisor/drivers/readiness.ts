import { type Clock, poll, portHolder, probe, type ProbeTarget } from '../../../base/tools/index.ts'
import { LaunchError } from '../errors.ts'
import type { CheckLimit, ReadyAdvice } from '../reason.ts'
import type { ServiceSpec } from '../spec.ts'

type ProbeResult = Awaited<ReturnType<typeof probe>>

export interface Readiness extends ProbeResult {
  /** Advice for the user. It is set if waiting is unlikely to help. */
  readonly advice?: ReadyAdvice
  /** Set if the check has passed, but proves little, for example because it got a redirect. */
  readonly limit?: CheckLimit
}

/**
 * The advice for each HTTP status that suggests that the probe's request is wrong, such as a wrong path
 * or `Host` header, or that the application is broken. 502 and 503 are usual while a server starts.
 */
const ADVICE: Readonly<Record<number, ReadyAdvice['code']>> = {
  400: 'ready-other-host',
  401: 'ready-other-path',
  403: 'ready-other-request',
  404: 'ready-other-path',
  405: 'ready-other-path',
  421: 'ready-other-host',
  500: 'ready-server-error',
}
const LOCATION_LENGTH_MAX = 200
/** The wait for a port to become free. Killed children of the last run may still have the port. */
const PORT_WAIT = { pauseMs: 50, timeoutMs: 1_000 }

/**
 * Checks once whether a service is ready. A redirect to HTTPS proves little, because a middleware sends
 * it even if every page is broken. So the check then retries the request, as a balancer would send it
 * for an HTTPS visitor. Never throws.
 */
export async function checkReadiness(
  target: ProbeTarget,
  options: Parameters<typeof probe>[1],
): Promise<Readiness> {
  let result = await probe(target, options)
  if (target.kind === 'tcp') return result
  const url = httpsUrlOf(result.location, target.path)
  if (url !== undefined) result = await probe({ ...target, host: url.host, isHttps: true }, options)
  const { protocol, code = 0, location } = result
  if (protocol === 'http2') return { limit: { code: 'ready-http2' } }
  if (protocol === 'other') return { ...result, advice: { code: 'ready-no-http' } }
  const advice = ADVICE[code]
  if (advice !== undefined) {
    const host = url?.host ?? target.host ?? `${target.ip}:${target.port}`
    return { ...result, advice: { code: advice, host } }
  }
  if (location === undefined) return result
  const limit = { code: 'ready-redirect', location: location.slice(0, LOCATION_LENGTH_MAX) } as const
  return { ...result, limit }
}

/**
 * Waits briefly until the service's port is free, before a start. If another program had the port, its
 * responses would pass the readiness check.
 * @throws LaunchError if the port stays taken
 */
export async function untilPortIsFree({ ip, port }: ServiceSpec, clock: Clock): Promise<void> {
  if (port === undefined) return
  let holder = portHolder({ ip, port })
  if (holder === undefined) return
  const isFree = () => {
    holder = portHolder({ ip, port })
    return Promise.resolve(holder === undefined)
  }
  if (!(await poll(isFree, { ...PORT_WAIT, firstPauseMs: PORT_WAIT.pauseMs, clock })))
    throw new LaunchError(`port ${port} is taken by ${holder}. Stop that program, or change the port`)
}

/** Returns `location` if it is the same page with HTTPS. */
function httpsUrlOf(location: string | undefined, path: string): URL | undefined {
  if (location === undefined || !URL.canParse(location)) return undefined
  const url = new URL(location)
  const isSamePage = url.pathname === new URL(`http://host${path}`).pathname
  return url.protocol === 'https:' && isSamePage ? url : undefined
}
