import {
  type AddressReport,
  type AgentStatus,
  type Alert,
  apiRequest,
  type ApplicationReport,
  type CertificateReport,
  type SinkReport,
} from '../../cluster/api/index.ts'
import {
  count,
  formatAge,
  messageOf,
  printable,
  printableLines,
  shell,
} from '../../base/tools/index.ts'
import { describeBalancerState, chooseDisplayedRole } from '../../balancer/vip/sentences.ts'
import { isBalancer } from '../../cluster/tags/tags.ts'
import { releaseNameOf } from '../../replicas/applications/schema.ts'
import { type ApiOptions, resolveSocketPath } from '../options/api-options.ts'
import { alertsText, headlineText } from '../output/alerts-text.ts'
import { applicationText, schedulesText } from '../output/application-text.ts'
import { EXIT } from '../output/exit.ts'
import { drainsText } from '../output/drain-text.ts'
import { resolveOutputFormat, print, printJson, printMessage } from '../output/output.ts'
import { scaleText } from '../output/scale-text.ts'
import { formatTable } from '../output/table.ts'
import type { CommandSpec } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [],
  notes:
    "In an application's directory, this command queries every load balancer, and sends a request from your machine to every domain.",
  examples: ['muster status shop', 'muster status -o json'],
  connection: 'api',
  remote: {
    takesApplication: true,
    runHere: async (application, options) =>
      (await import('../client/application-status.ts')).showStatus(application, options),
  },
  run: (options, [name]) =>
    name === undefined ? runStatus(options) : runApplicationStatus(name, options),
}

/** How long to wait for the load balancers to respond to a request for the drains. */
const DRAINS_MS_MAX = 3_000
const ADDRESSES_MS_MAX = 1_500
const BALANCERS_ASKED_MAX = 3

async function runStatus(options: ApiOptions): Promise<void> {
  const format = resolveOutputFormat(options)
  const socket = resolveSocketPath(options)
  const localStatus = await apiRequest(socket, 'GET /v1/status')
  // The status is shown even if no load balancer responds.
  const [{ summary, alerts }, addresses] = await Promise.all([
    apiRequest(socket, 'GET /v1/summary').catch(() => ({ summary: undefined, alerts: [] })),
    localStatus.balancer === undefined ? fetchVirtualIps(socket) : localStatus.addresses,
  ])
  const status = { ...localStatus, addresses }
  if (format === 'json') return printJson({ summary, ...status })
  // Load balancers decide when a pending alert has lasted long enough to fire (`forMs`). If none is
  // available to do that, show pending alerts too.
  const hasBalancerVerdict = summary !== undefined && summary.status !== 'unknown'
  const local = (localStatus.alerts ?? []).filter(({ isPending }) => !(isPending && hasBalancerVerdict))
  // If both the load balancer and this host report an alert, keep the load balancer's version, which
  // identifies the cause. Take the description and advice from this host's version, because they
  // include a command.
  const firing = alerts.map(alert => ({
    ...alert,
    ...pickAlertTexts(local.find(({ id, code }) => id === alert.id && code === alert.code)),
  }))
  const all = [...firing, ...local.filter(({ id }) => !alerts.some(alert => alert.id === id))]
  const parts = [summary && headlineText(summary), alertsText(all, Date.now()), statusText(status)]
  print(parts.filter(Boolean).join('\n\n'))
  // On a load balancer, the table of servers already shows the drains.
  if (status.balancer === undefined) await printDrainsOfThisHost(socket, status.node)
}

function pickAlertTexts(alert: Alert | undefined) {
  return alert && { description: alert.description, next: alert.next }
}

/**
 * Prints an application's status. It asks this node first, and then up to three load balancers in turn.
 * If none of them can provide the status, it prints this host's status instead.
 */
async function runApplicationStatus(name: string, options: ApiOptions): Promise<void> {
  const socket = resolveSocketPath(options)
  const { members } = await apiRequest(socket, 'GET /v1/members')
  const balancers = members.filter(({ tags, status }) => isBalancer(tags) && status === 'alive')
  const volumesRequest = apiRequest(socket, 'GET /internal/volumes', {
    application: name,
    isQuick: true,
  }).catch(() => undefined)
  let problem = 'no load balancer is alive'
  for (const node of [
    undefined,
    ...balancers.slice(0, BALANCERS_ASKED_MAX).map(member => member.name),
  ]) {
    const found = await apiRequest(socket, 'GET /v1/application', { name, node }).catch(
      (failure: unknown) => {
        if (node !== undefined) problem = messageOf(failure)
      },
    )
    if (!found) continue
    const volumes = await volumesRequest
    return resolveOutputFormat(options) === 'json'
      ? printJson({ ...found, ...volumes })
      : print(applicationText(found, Date.now(), volumes))
  }
  printMessage(printable(`cannot get the status of ${name}, so only this host is shown: ${problem}`))
  process.exitCode = EXIT.failed
  await runStatus(options)
}

/**
 * Asks the load balancers for their virtual IPs. Returns undefined if there are none, or if there is no
 * response.
 */
async function fetchVirtualIps(socket: string): Promise<AgentStatus['addresses']> {
  const signal = AbortSignal.timeout(ADDRESSES_MS_MAX)
  const list = await apiRequest(socket, 'GET /v1/addresses', {}, signal).catch(() => undefined)
  return list?.addresses.length ? list.addresses : undefined
}

/** Asks the load balancers whether an operator has drained this node, and prints the drains if so. */
async function printDrainsOfThisHost(socket: string, server: string): Promise<void> {
  const signal = AbortSignal.timeout(DRAINS_MS_MAX)
  const list = await apiRequest(socket, 'GET /v1/drains', { server }, signal).catch(
    (failure: unknown) =>
      printMessage(printable(`cannot find out whether this host is drained: ${messageOf(failure)}`)),
  )
  if (list === undefined || list.drains.length === 0) return
  print(`\nThis host is drained. To undo: ${shell`muster drain --undo ${server}`}\n${drainsText(list)}`)
}

/** Formats the output of `muster status`. */
export function statusText(status: AgentStatus): string {
  const { node, version, pid, services, balancer } = status
  const counts = Object.entries(status.members).filter(([, members]) => members > 0)
  const memberCounts = counts.map(([state, members]) => `${members} ${state}`).join(', ')
  const parts = [`node ${node}  muster ${version}  pid ${pid}  members: ${memberCounts}`]
  if (status.applications !== undefined) parts.push(applicationTable(status.applications))
  if (services.length > 0) {
    const rows = services.map(service => [
      service.name,
      service.state,
      String(service.pid ?? '-'),
      service.port === undefined ? '-' : `${node}:${service.port}`,
      service.reason ?? '',
    ])
    parts.push(formatTable([['SERVICE', 'STATE', 'PID', 'SERVER', 'REASON'], ...rows]))
  }
  if (status.schedules !== undefined) parts.push(schedulesText(status.schedules, Date.now()))
  parts.push(...(status.scale ?? []).map(scaleText))
  if (status.addresses !== undefined) parts.push(formatVirtualIpTable(status.addresses))
  if (balancer !== undefined) parts.push(...formatBalancerSections(balancer))
  if (status.sinks !== undefined) parts.push(sinkTable(status.sinks))
  return printableLines(parts.join('\n\n')).trimEnd()
}

/**
 * Formats a table with each application's active release, and the release that is being deployed, if
 * any.
 */
function applicationTable(applications: readonly ApplicationReport[]): string {
  const rows = applications.flatMap(({ name, complete: [active], lease, isOutdated }) =>
    [active, lease].flatMap(deploy => {
      if (deploy === undefined) return []
      const state = deploy === lease ? 'deploying' : isOutdated ? 'outdated' : 'complete'
      const age = `${formatAge(Math.max(0, Date.now() - deploy.atMs))} ago`
      return [
        [
          name,
          releaseNameOf(deploy.release),
          state,
          deploy.commit ?? '-',
          deploy.user,
          age,
          deploy.subject ?? '',
        ],
      ]
    }),
  )
  return formatTable([['APPLICATION', 'RELEASE', 'STATE', 'COMMIT', 'BY', 'WHEN', 'SUBJECT'], ...rows])
}

function formatVirtualIpTable(addresses: readonly AddressReport[]): string {
  const rows = addresses.flatMap(address => [
    ...(address.active.length === 0 ? [[address.ip, '-', 'NONE ACTIVE', '']] : []),
    ...address.balancers.map(balancer => [
      address.ip,
      balancer.name,
      chooseDisplayedRole(address, balancer),
      describeBalancerState(address, balancer),
    ]),
  ])
  return formatTable([['VIRTUAL IP', 'BALANCER', 'ROLE', 'STATE'], ...rows])
}

function sinkTable(sinks: readonly SinkReport[]): string {
  const rows = sinks.map(({ sink, host, target = '-', shippedRecords, note }) => [
    sink,
    host,
    target,
    String(shippedRecords),
    note,
  ])
  return formatTable([['LOG SINK', 'HOST', 'TARGET', 'SHIPPED', 'STATE'], ...rows])
}

function formatBalancerSections(balancer: NonNullable<AgentStatus['balancer']>): string[] {
  const { haproxy, pools, certificates = [], detections = [], drifts = [] } = balancer
  const pid = haproxy.pid === undefined ? '' : `  pid ${haproxy.pid}`
  const parts = [
    `haproxy ${haproxy.version ?? ''}  ${haproxy.state}${pid}  reloads: ${haproxy.reloads}`,
  ]
  for (const worker of haproxy.oldWorkers ?? []) {
    const seconds = Math.round(worker.ageMs / 1_000)
    parts.push(`old worker pid ${worker.pid}: ${worker.sessions} connections, started ${seconds} s ago`)
  }
  // Only show the FROM column if some servers come from a provider's list rather than from cluster
  // members.
  const hasLists = pools.some(({ servers }) => servers.some(({ source }) => source?.list !== undefined))
  const from = (text = '-') => (hasLists ? [text] : [])
  const rows = pools.flatMap(({ name, title: pool = name, isUnused, servers, staticServers = [] }) => {
    if (servers.length + staticServers.length === 0)
      return [
        [
          pool,
          '-',
          '-',
          'empty',
          '-',
          ...from(),
          `this pool has ${isUnused ? 'never had a server, so it returns 404' : 'no server'}`,
        ],
      ]
    const reason = 'hard-coded in the template; no member has this address'
    const all = [
      ...servers.map(({ container, ...server }) => ({
        ...server,
        name: container ? `${container.name} on ${container.host}` : server.name,
      })),
      ...staticServers.map(server => ({ ...server, reason, sessions: undefined, source: undefined })),
    ]
    return all.map(server => [
      pool,
      server.name,
      server.address,
      server.state,
      String(server.sessions ?? '-'),
      ...from(server.source?.provider),
      server.reason,
    ])
  })
  parts.push(
    formatTable([
      ['POOL', 'SERVER', 'ADDRESS', 'STATE', 'SESSIONS', ...from('FROM'), 'REASON'],
      ...rows,
    ]),
  )
  for (const pool of pools) {
    const { title: name = pool.name, retries = 0, waiting = 0 } = pool
    if (waiting > 0) parts.push(`pool ${name}: ${count(waiting, 'request')} waiting for a server`)
    if (retries > 0)
      parts.push(`pool ${name}: ${count(retries, 'request')} retried since the last start or reload`)
  }
  if (certificates.length > 0) parts.push(certificateTable(certificates))
  const notes = [
    ...detections.map(sentence => `outlier detection: ${sentence}`),
    ...drifts.map(sentence => `drift: ${sentence}`),
  ]
  if (notes.length > 0) parts.push(notes.join('\n'))
  return parts
}

/**
 * The maximum number of certificates in the table. If there are more, it shows those that are missing
 * or expire soonest.
 */
const CERTIFICATES_SHOWN_MAX = 20

function certificateTable(certificates: readonly CertificateReport[]): string {
  const timeText = (time: string | undefined) =>
    time === undefined ? '-' : `${time.slice(0, 16).replace('T', ' ')} UTC`
  const shown =
    certificates.length <= CERTIFICATES_SHOWN_MAX
      ? certificates
      : certificates
          .toSorted((a, b) => (a.until ?? '').localeCompare(b.until ?? ''))
          .slice(0, CERTIFICATES_SHOWN_MAX)
  const rows = shown.map(({ name, until, renewal, balancers }) => [
    name,
    timeText(until),
    timeText(renewal),
    balancers.join(', ') || '-',
  ])
  const table = formatTable([['CERTIFICATE', 'VALID UNTIL', 'RENEWAL', 'ON'], ...rows])
  if (shown === certificates) return table
  const valid = certificates.filter(({ why }) => why.code === 'certificate-valid').length
  return `${table}\n${valid} of ${certificates.length} certificates are valid. To see all: muster status -o json`
}
