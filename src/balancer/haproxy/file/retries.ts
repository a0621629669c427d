import { memoize } from '../../../base/tools/index.ts'
import { type BalancerConfig, chrootOf, OWN_REQUESTS, workerSocketDirectory } from '../config/config.ts'
import { nameIn, type Section, type ServerLine, type Structure } from './config-structure.ts'

/**
 * Something that the user's template lacks: a line without which requests are lost when a server crashes
 * or HAProxy is reloaded, or any use of some settings that the user has written (`unused`).
 */
export interface MissingSetting {
  readonly setting:
    | 'option redispatch 1'
    | typeof RETRY_ON
    | 'check'
    | 'option idle-close-on-response'
    | 'chroot {{settings.chroot}}'
    | 'user haproxy'
    | 'unused'
  /** The unused settings, such as `balancer.pools.web.sticky`. */
  readonly paths?: readonly string[]
  /** The servers without a `check`, as `backend/server`. */
  readonly servers?: readonly string[]
}

const RETRY_ON = 'retry-on conn-failure empty-response'
/**
 * Matches a `retry-on` that retries requests after a crash. Also matches `lua.muster_watch 0`, which
 * marks a backend that must not retry requests.
 */
const GOOD_RETRY_ON = /^retry-on .*\b(?:all-retryable-errors|empty-response)\b|lua\.muster_watch 0/

/** A `frontend`, `backend` or `listen`, with the lines that it inherits from its `defaults`. */
interface ProxySection extends Section {
  readonly isHttp: boolean
}

/**
 * Finds the settings that HAProxy's file lacks to survive a server's crash without failed requests. In
 * mode tcp, only `check` is needed, because HAProxy cannot retry requests there.
 *
 * In a test, one of four servers was killed at 1,000 requests a second. Without the settings, 522 of
 * 14,000 requests failed. With them, none failed. A drain loses no requests in either case.
 */
export function missingSettings(
  structure: Structure,
  config: Pick<BalancerConfig, 'runDir'>,
  hasMember: (server: string) => boolean = () => true,
): MissingSetting[] {
  const { lacks, withoutCheck } = searchFile(structure)
  const unchecked = withoutCheck
    .filter(line => !isOnThisHost(line) || hasMember(line.key))
    .map(({ key }) => key)
  const missing: MissingSetting[] = []
  if (lacks.redispatch) missing.push({ setting: 'option redispatch 1' })
  if (lacks.retryOn) missing.push({ setting: RETRY_ON })
  if (unchecked.length > 0) missing.push({ setting: 'check', servers: unchecked })
  if (lacks.idleClose) missing.push({ setting: 'option idle-close-on-response' })
  return usesQueue(structure, workerSocketDirectory(config))
    ? [...missing, ...missingForQueue(structure, chrootOf(config))]
    : missing
}

/** Each report asks. With 50 pools, the search took a third of a busy agent's time. */
const searchFile = memoize((structure: Structure) => {
  const proxies = proxiesOf(structure).filter(({ title }) => nameIn(title) !== OWN_REQUESTS)
  const backends = proxies.filter(({ servers }) => servers.length > 0)
  const frontends = proxies.filter(({ title }) => !title.startsWith('backend'))
  const isMissingInAny = (sections: readonly ProxySection[], setting: RegExp) =>
    sections.some(({ isHttp, lines }) => isHttp && !lines.some(line => setting.test(line)))
  const lacks = {
    redispatch: isMissingInAny(backends, /^option redispatch 1$/),
    retryOn: isMissingInAny(backends, GOOD_RETRY_ON),
    idleClose: isMissingInAny(frontends, /^option idle-close-on-response$/),
  }
  return { lacks, withoutCheck: backends.flatMap(({ servers }) => servers.filter(lacksCheck)) }
})

/**
 * Finds a `chroot` or `user` in `global` with which HAProxy's workers cannot open the request queue's
 * socket.
 */
function missingForQueue(structure: Structure, chroot: string): MissingSetting[] {
  const lines = structure.find(({ title }) => title === 'global')?.lines ?? []
  const valueOf = (keyword: string) =>
    lines.find(line => line.startsWith(`${keyword} `))?.slice(keyword.length + 1)
  const missing: MissingSetting[] = []
  if (![undefined, '/', chroot].includes(valueOf('chroot')))
    missing.push({ setting: 'chroot {{settings.chroot}}' })
  if (![undefined, 'root', 'haproxy'].includes(valueOf('user')))
    missing.push({ setting: 'user haproxy' })
  return missing
}

const EXPECT = 'tcp-check expect '

/** Returns the response that a pool's `tcp-check` expects. Undefined if any response is good. */
export function expectedResponse(structure: Structure, pool: string): string | undefined {
  const proxies = proxiesOf(structure).filter(({ title }) => !title.startsWith('frontend'))
  const lines = proxies.find(({ title }) => nameIn(title) === pool)?.lines
  return lines?.findLast(line => line.startsWith(EXPECT))?.slice(EXPECT.length)
}

/** Tells whether a backend has HAProxy's statistics page, and no server. */
export function isStatisticsPage(structure: Structure, backend: string): boolean {
  return structure.some(
    ({ title, lines, servers }) =>
      (title === `listen ${backend}` || title === `backend ${backend}`) &&
      servers.length === 0 &&
      lines.some(line => line.startsWith('stats ')) &&
      !lines.some(line => line.startsWith('server')),
  )
}

/** Tells whether HAProxy writes any log to its standard output, where the agent reads it. */
export function logsToStdout(structure: Structure): boolean {
  return structure.some(({ lines }) => lines.some(line => line.startsWith('log stdout ')))
}

/** Tells whether requests wait at the agent's socket `path` (the request queue) while no server is up. */
export function usesQueue(structure: Structure, path: string): boolean {
  return namedServersOf(structure).some(({ rest }) => rest.includes(path))
}

/** The servers with a host name or a socket in place of an IP address. */
const namedServersOf = memoize((structure: Structure) =>
  structure.flatMap(({ servers, conditionalServers }) =>
    [...servers, ...conditionalServers].filter(({ ip }) => ip === undefined),
  ),
)

const proxiesOf = memoize((structure: Structure): readonly ProxySection[] => {
  let inherited: readonly string[] = []
  return structure.flatMap(section => {
    if (section.title.startsWith('defaults')) inherited = section.lines
    if (!/^(frontend|backend|listen) /.test(section.title)) return []
    const lines = [...inherited, ...section.lines]
    return [
      { ...section, lines, isHttp: lines.findLast(line => line.startsWith('mode ')) === 'mode http' },
    ]
  })
})

/**
 * Tells whether a server runs on this host. Such a server may be down on purpose, as certbot is between
 * two renewals.
 */
function isOnThisHost({ ip, ipWithoutPort, rest }: ServerLine): boolean {
  return /^(?:127\.|::1$|localhost\b(?![.-])|unix@|abns@|\/)/.test(ip ?? ipWithoutPort ?? rest)
}

/**
 * Tells whether a check is missing by mistake. A `backup` server needs no check, because it is a
 * last resort, and `track` uses the check of another server.
 */
function lacksCheck({ checked, track, rest, disabled, backup }: ServerLine): boolean {
  return !checked && !disabled && !backup && track === undefined && !/(?:^| )no-check(?: |$)/.test(rest)
}
