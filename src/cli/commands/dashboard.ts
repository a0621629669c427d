import { apiRequest, type KeyReport, type NewKey } from '../../cluster/api/index.ts'
import { type Address, formatAddress, printable, shell, UsageError } from '../../base/tools/index.ts'
import { type ApiOptions, resolveSocketPath } from '../options/api-options.ts'
import { formatLocalIso } from '../output/local-time.ts'
import {
  resolveOutputFormat,
  print,
  printJson,
  printMessage,
  printMessageOrJson,
} from '../output/output.ts'
import { formatTable } from '../output/table.ts'
import { getInvokingUserName } from '../options/user-name.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [
    option(
      '--view',
      'print a link that gives read-only access for 30 days, for example for a wall display',
    ),
    option(
      '--metrics',
      'create a permanent key for Prometheus, and print the lines for prometheus.yml',
    ),
    option('--traefik', 'create a permanent key for Traefik, and print the lines for traefik.yml'),
    option('--list', 'list the access keys on this host'),
    option('--revoke <WHICH>', 'revoke keys; WHICH is a key ID, a user name, or "all"'),
  ],
  examples: ['muster dashboard', 'muster dashboard --revoke anna'],
  connection: 'api',
  remote: { changes: ({ revoke }) => (revoke === undefined ? undefined : 'cluster') },
  run: runDashboard,
}

export interface DashboardOptions extends ApiOptions {
  readonly view?: boolean
  readonly metrics?: boolean
  readonly traefik?: boolean
  readonly list?: boolean
  readonly revoke?: string
}

/**
 * The local port to suggest for the SSH tunnel if the dashboard's port is below 1024, where only root
 * can listen.
 */
const TUNNEL_PORT = 7375

async function runDashboard(options: DashboardOptions): Promise<void> {
  const { view, metrics, traefik, list, revoke } = options
  if ([view, metrics, traefik, list, revoke].filter(given => given !== undefined).length > 1)
    throw new UsageError('give only one of --view, --metrics, --traefik, --list and --revoke')
  if (list) return await listKeys(options)
  if (revoke !== undefined) return await revokeKeys(options, revoke)
  const role = metrics ? 'metrics' : traefik ? 'traefik' : view ? 'viewer' : 'operator'
  const key = await apiRequest(resolveSocketPath(options), 'POST /v1/keys', {
    role,
    user: getInvokingUserName(),
  })
  if (resolveOutputFormat(options) === 'json')
    return printJson(metrics || traefik ? key : { ...key, link: buildLoginLink(key) })
  if (traefik) return printTraefikConfig(key)
  for (const problem of key.problems) printMessage(printable(problem))
  if (metrics) return printPrometheusConfig(key)
  // Print only the link on standard output, so that scripts can capture it.
  print(buildLoginLink(key))
  printMessage(['', ...describeLinkUsage(key)].join('\n'))
}

export function buildLoginLink({ origin, address, secret }: NewKey): string {
  const base = origin ?? (address && `http://${formatAddress(toConnectableAddress(address))}`)
  return `${base}/#code=${secret}`
}

function describeLinkUsage({ role, origin, address, secret, ip, isInContainer }: NewKey): string[] {
  const right =
    role === 'viewer'
      ? 'view the dashboard for 30 days'
      : 'view the dashboard and make changes for 8 hours'
  const use = `The link works once, and expires in 10 minutes. The browser tab that opens it can ${right}.`
  if (address === undefined) return [use]
  const { port } = address
  const localPort = port < 1024 ? TUNNEL_PORT : port
  const target = formatAddress(toConnectableAddress(address))
  return [
    use,
    ...(isInContainer
      ? [`If the link does not open, publish the port: -p 127.0.0.1:${port}:${port}`]
      : []),
    '',
    origin === undefined
      ? 'To open it from another computer:'
      : 'To open it from another computer, bypassing HAProxy:',
    shell`  ssh -N -L ${`${localPort}:${target}`} ${isInContainer ? 'HOST' : `${getInvokingUserName()}@${ip}`}`,
    `  http://localhost:${localPort}/#code=${secret}`,
  ]
}

function printPrometheusConfig({ id, secret, address, origin = '', ip }: NewKey): void {
  const target = address && formatAddress(isWildcard(address) ? { ...address, ip } : address)
  const lines = [
    'scrape_configs:',
    `  - job_name: muster-${id}`,
    ...(target === undefined ? ['    scheme: https'] : []),
    `    authorization: { credentials: "${secret}" }`,
    `    static_configs: [{ targets: ["${target ?? new URL(origin).host}"], labels: { job: muster } }]`,
  ]
  print(lines.join('\n'))
  printMessage(`\nAdd these lines to prometheus.yml. The key allows only GET /metrics on this host.`)
  printMessage(`It is valid until you revoke it: ${shell`muster dashboard --revoke ${id}`}`)
  if (target !== undefined && /^(127\.|\[::1\])/.test(target))
    printMessage(
      'If Prometheus runs on another host, set api.listen, and use that address as the target.',
    )
}

function printTraefikConfig({ id, secret, address, origin, problems }: NewKey): void {
  const base = address === undefined ? origin : `http://${formatAddress(toConnectableAddress(address))}`
  const lines = [
    'providers:',
    '  providersThrottleDuration: 100ms',
    '  http:',
    `    endpoint: "${base}/v1/traefik"`,
    '    pollInterval: 1s',
    `    headers: { Authorization: "Bearer ${secret}" }`,
  ]
  print(lines.join('\n'))
  for (const problem of problems) printMessage(printable(problem))
  printMessage(
    '\nAdd these lines to traefik.yml. They only work if api.traefik is set in /etc/muster/muster.yaml.',
  )
  printMessage(
    `The key allows only GET /v1/traefik. It is valid until you revoke it: ${shell`muster dashboard --revoke ${id}`}`,
  )
}

async function listKeys(options: DashboardOptions): Promise<void> {
  const { keys } = await apiRequest(resolveSocketPath(options), 'GET /v1/keys')
  if (resolveOutputFormat(options) === 'json') return printJson({ keys })
  if (keys.length === 0) return printMessage('This host has no access keys.')
  print(formatTable([['ID', 'USER', 'ROLE', 'UNTIL', ''], ...keys.map(formatKeyRow)]))
}

function formatKeyRow({ id, user, role, untilMs, kind }: KeyReport): string[] {
  const until = untilMs === undefined ? 'no expiry' : formatLocalIso(untilMs).slice(0, 16)
  return [id, user, role, until, kind === 'code' ? 'link not opened yet' : '']
}

async function revokeKeys(options: DashboardOptions, which: string): Promise<void> {
  const response = await apiRequest(resolveSocketPath(options), 'DELETE /v1/keys', {
    which,
    user: getInvokingUserName(),
  })
  printMessageOrJson(
    options,
    `Revoked on this host: ${response.keys.map(({ id }) => id).join(', ')}`,
    response,
  )
}

function toConnectableAddress(address: Address): Address {
  return isWildcard(address) ? { ...address, ip: '127.0.0.1' } : address
}

function isWildcard({ ip }: Address): boolean {
  return ip === '0.0.0.0' || ip === '::'
}
