import {
  type Clock,
  poll,
  describePortHolder,
  probe,
  type ProbeTarget,
} from '../../../base/tools/index.ts'
import { LaunchError } from '../errors.ts'
import type { CheckLimit, ReadyAdvice } from '../reason.ts'
import type { ServiceSpec } from '../spec.ts'

type ProbeResult = Awaited<ReturnType<typeof probe>>

export interface Readiness extends ProbeResult {
  /** Advice for the user, set if waiting longer is unlikely to make the check pass. */
  readonly advice?: ReadyAdvice
  /**
   * Set if the check passed but says little about the service's health, for example because the
   * response was a redirect.
   */
  readonly limit?: CheckLimit
}

/**
 * Maps HTTP statuses to advice. These statuses suggest either that the probe's request is wrong, such
 * as its path or `Host` header, or that the application is broken. 502 and 503 aren't listed, because
 * they are normal while a server starts.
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
/**
 * How long to wait for a port to become free, because killed child processes of the previous run may
 * still hold it.
 */
const PORT_WAIT = { pauseMs: 50, timeoutMs: 1_000 }

/**
 * Checks once whether a service is ready. If the response is a redirect to HTTPS, the check repeats the
 * request as a load balancer would send it for an HTTPS client. The redirect alone proves little,
 * because middleware sends it even if every page is broken. Never throws.
 */
export async function checkReadiness(
  target: ProbeTarget,
  options: Parameters<typeof probe>[1],
): Promise<Readiness> {
  let result = await probe(target, options)
  if (target.kind === 'tcp') return result
  const url = parseHttpsRedirect(result.location, target.path)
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
 * Waits briefly for the service's port to become free before the service starts. If another program
 * were listening on the port, its responses would pass the readiness check.
 * @throws LaunchError if the port is still in use
 */
export async function waitForFreePort({ ip, port }: ServiceSpec, clock: Clock): Promise<void> {
  if (port === undefined) return
  let holder = describePortHolder({ ip, port })
  if (holder === undefined) return
  const isFree = () => {
    holder = describePortHolder({ ip, port })
    return Promise.resolve(holder === undefined)
  }
  if (!(await poll(isFree, { ...PORT_WAIT, firstPauseMs: PORT_WAIT.pauseMs, clock })))
    throw new LaunchError(`port ${port} is taken by ${holder}. Stop that program, or change the port`)
}

/** Returns `location` as a URL if it redirects to the same path over HTTPS, and undefined otherwise. */
function parseHttpsRedirect(location: string | undefined, path: string): URL | undefined {
  if (location === undefined || !URL.canParse(location)) return undefined
  const url = new URL(location)
  const isSamePage = url.pathname === new URL(`http://host${path}`).pathname
  return url.protocol === 'https:' && isSamePage ? url : undefined
}
