import { memoize } from '../../../base/tools/index.ts'
import {
  type BalancerConfig,
  chrootPath,
  OWN_REQUESTS,
  workerSocketDirectory,
} from '../config/config.ts'
import { sectionName, type Section, type ServerLine, type ConfigStructure } from './config-structure.ts'
import { isOldWorkersSection } from './old-workers.ts'

/**
 * A problem with a custom template. Either the template lacks a line without which requests are lost
 * when a server crashes or HAProxy reloads, or it ignores settings that the user configured (`unused`).
 */
export interface MissingSetting {
  readonly setting:
    | 'option redispatch 1'
    | typeof RETRY_ON
    | 'check'
    | 'option idle-close-on-response'
    | 'chroot {{settings.chroot}}'
    | 'chroot /'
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

/**
 * A `frontend`, `backend` or `listen` section, including the lines that it inherits from `defaults`.
 */
interface ProxySection extends Section {
  readonly isHttp: boolean
}

/**
 * Finds the settings that HAProxy's configuration is missing in order to survive a server crash without
 * failed requests. In TCP mode only `check` is needed, because HAProxy can't retry requests there.
 *
 * In a test, one of four servers was killed at 1,000 requests per second. Without these settings 522 of
 * 14,000 requests failed, and with them none did. A drain loses no requests either way.
 */
export function findMissingSettings(
  structure: ConfigStructure,
  config: Pick<BalancerConfig, 'runDir'>,
  haproxyVersion: string,
  hasMember: (server: string) => boolean = () => true,
): MissingSetting[] {
  const { lacks, withoutCheck } = scanConfig(structure)
  const unchecked = withoutCheck
    .filter(line => !isOnThisHost(line) || hasMember(line.key))
    .map(({ key }) => key)
  const missing: MissingSetting[] = []
  if (lacks.redispatch) missing.push({ setting: 'option redispatch 1' })
  if (lacks.retryOn) missing.push({ setting: RETRY_ON })
  if (unchecked.length > 0) missing.push({ setting: 'check', servers: unchecked })
  if (lacks.idleClose) missing.push({ setting: 'option idle-close-on-response' })
  return usesQueue(structure, workerSocketDirectory(config))
    ? [...missing, ...findMissingQueueSettings(structure, chrootPath(config), haproxyVersion)]
    : missing
}

/**
 * Scans a configuration for missing settings and unchecked servers. The result is memoized because
 * every report needs it, and with 50 pools the scan took a third of a busy agent's time.
 */
const scanConfig = memoize((structure: ConfigStructure) => {
  const proxies = listProxySections(structure).filter(
    ({ title }) => sectionName(title) !== OWN_REQUESTS && !isOldWorkersSection(sectionName(title)),
  )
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
 * Finds a `chroot` or `user` setting in the `global` section that would keep HAProxy's workers from
 * opening the request queue's socket.
 */
function findMissingQueueSettings(
  structure: ConfigStructure,
  chroot: string,
  version: string,
): MissingSetting[] {
  const lines = structure.find(({ title }) => title === 'global')?.lines ?? []
  const valueOf = (keyword: string) =>
    lines.find(line => line.startsWith(`${keyword} `))?.slice(keyword.length + 1)
  const missing: MissingSetting[] = []
  if (valueOf('chroot') === undefined && chrootsByDefault(version))
    missing.push({ setting: 'chroot /' })
  if (![undefined, '/', chroot].includes(valueOf('chroot')))
    missing.push({ setting: 'chroot {{settings.chroot}}' })
  if (![undefined, 'root', 'haproxy'].includes(valueOf('user')))
    missing.push({ setting: 'user haproxy' })
  return missing
}

/** Returns true for HAProxy 3.5 and later, whose workers move into an empty directory by default. */
function chrootsByDefault(version: string): boolean {
  return version.localeCompare('3.5', 'en', { numeric: true }) >= 0
}

const EXPECT = 'tcp-check expect '

/** Returns the response that a pool's `tcp-check` expects, or undefined if it accepts any response. */
export function findExpectedResponse(structure: ConfigStructure, pool: string): string | undefined {
  const proxies = listProxySections(structure).filter(({ title }) => !title.startsWith('frontend'))
  const lines = proxies.find(({ title }) => sectionName(title) === pool)?.lines
  return lines?.findLast(line => line.startsWith(EXPECT))?.slice(EXPECT.length)
}

/** Returns true if a backend serves HAProxy's statistics page and has no servers. */
export function isStatisticsPage(structure: ConfigStructure, backend: string): boolean {
  return structure.some(
    ({ title, lines, servers }) =>
      (title === `listen ${backend}` || title === `backend ${backend}`) &&
      servers.length === 0 &&
      lines.some(line => line.startsWith('stats ')) &&
      !lines.some(line => line.startsWith('server')),
  )
}

/** Returns true if HAProxy writes any log to its standard output, where the agent reads it. */
export function logsToStdout(structure: ConfigStructure): boolean {
  return structure.some(({ lines }) => lines.some(line => line.startsWith('log stdout ')))
}

/**
 * Returns true if the configuration sends requests to the request queue's socket at `path` while no
 * server is up.
 */
export function usesQueue(structure: ConfigStructure, path: string): boolean {
  return listServersWithoutIp(structure).some(({ rest }) => rest.includes(path))
}

/** Lists the servers that have a host name or a socket path instead of an IP address. */
const listServersWithoutIp = memoize((structure: ConfigStructure) =>
  structure.flatMap(({ servers, conditionalServers }) =>
    [...servers, ...conditionalServers].filter(({ ip }) => ip === undefined),
  ),
)

const listProxySections = memoize((structure: ConfigStructure): readonly ProxySection[] => {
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
 * Returns true if a server runs on this host. Such a server may be down on purpose, as certbot is
 * between renewals.
 */
function isOnThisHost({ ip, ipWithoutPort, rest }: ServerLine): boolean {
  return /^(?:127\.|::1$|localhost\b(?![.-])|unix@|abns@|\/)/.test(ip ?? ipWithoutPort ?? rest)
}

/**
 * Returns true if a server seems to lack a health check by mistake. A `backup` server doesn't need a
 * check because it is a last resort, and a server with `track` uses another server's check.
 */
function lacksCheck({ checked, track, rest, disabled, backup }: ServerLine): boolean {
  return !checked && !disabled && !backup && track === undefined && !/(?:^| )no-check(?: |$)/.test(rest)
}
