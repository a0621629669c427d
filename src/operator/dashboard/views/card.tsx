/** The card that shows the details of one server, with its buttons and its log. */
import { computed, effect, signal } from '@preact/signals'
import { useLayoutEffect, useRef } from 'preact/hooks'
import type { HostReport, ReportContainer, ReportServer } from '../../../cluster/api/index.ts'
import { toRawRequest } from '../../../cluster/api/raw-request.ts'
import { formatBytes, shell } from '../../../base/tools/format.ts'
import { usePolledResponse } from '../drivers/polling.ts'
import { forgetEndedRestarts } from '../drivers/restarts.ts'
import { hasManyPools, serverDisplayName, serverFullName } from '../pools.ts'
import { isLive, login, opened, place, readyIds, report, traffic } from '../state.ts'
import { liveSummary } from '../summary.ts'
import { findCardId, troubledWorkers } from '../workers.ts'
import {
  formatAmount,
  formatPercent,
  toFullSentence,
  withFinalPeriod,
  formatDurationParts,
} from '../formatting.ts'
import { Action, RestartAction } from './action.tsx'
import { Evidence, Log } from './log.tsx'
import { Text } from './text.tsx'

type Service = HostReport['services'][number]

interface ServerInPool {
  readonly server: ReportServer
  /** Undefined for a worker, see `troubledWorkers`. */
  readonly pool: string | undefined
}

const HOST_POLL_MS = 3_000
/** The state of the history entry that a card adds. */
const CARD_ENTRY = 'card'
/**
 * Matches wide screens. On narrower screens, the card covers the whole page. `page.css` uses the same
 * breakpoint.
 */
const WIDE = matchMedia('(min-width: 1201px)')
const isWide = signal(WIDE.matches)
WIDE.addEventListener('change', () => (isWide.value = WIDE.matches))

/**
 * The element that gets the focus back when the card closes. Undefined if the card opened automatically.
 */
let opener: Element | undefined

export const openServer = computed((): ServerInPool | undefined => {
  const id = opened.value
  if (id === undefined) return undefined
  const worker = troubledWorkers.value.find(each => each.id === id)
  if (worker !== undefined) return { server: worker, pool: undefined }
  const all = report.value?.pools.flatMap(({ name, servers }) =>
    servers.map(server => ({ server, pool: name })),
  )
  // Compare the IDs without their ports, because with `port: auto` a restart changes the port.
  const similar = all?.filter(({ server }) => withoutPort(server.id) === withoutPort(id))
  return similar?.find(({ server }) => server.id === id) ?? similar?.[0]
})
export const openId = computed(() => openServer.value?.server.id)

const alertServerId = computed(() => {
  const { application, pool, view } = place.value
  // Only open a card automatically on the front page, where it appears next to the traffic map.
  if (hasManyPools.value || (application ?? pool ?? view) !== undefined) return undefined
  const { status, alert } = liveSummary.value
  return status === 'ok' ? undefined : alert && findCardId(alert)
})
// On wide screens, automatically open the card of the server that the main alert is about. Never
// replace a card that is already open, because the user may be about to click in it.
effect(() => {
  if (!isWide.value && opener === undefined) opened.value = undefined
  if (!isWide.value || alertServerId.value === undefined || openServer.peek()) return
  opener = undefined
  opened.value = alertServerId.value
})

// On narrow screens, the card looks like a page, so it has a history entry and Back closes it.
addEventListener('popstate', () => {
  if (!isWide.value && history.state !== CARD_ENTRY && opened.value !== undefined) closeCard()
})

export function openCard(id: string): void {
  if (!isWide.value && history.state !== CARD_ENTRY) history.pushState(CARD_ENTRY, '')
  opener = document.activeElement ?? document.body
  forgetEndedRestarts()
  if (openId.value === id) document.querySelector<HTMLElement>('.card')?.focus()
  opened.value = id
}

export function closeCard(): void {
  const row = document.querySelector(`[data-id="${CSS.escape(openId.value ?? '')}"]`)
  const hadFocus = document.activeElement?.closest('.card')
  opened.value = undefined
  forgetEndedRestarts()
  const focusTarget = opener?.isConnected && opener !== document.body ? opener : row
  if (hadFocus && focusTarget instanceof HTMLElement) focusTarget.focus()
  opener = undefined
  if (history.state === CARD_ENTRY) history.back()
}

/** Shows the details of one server. */
export function Card({ server, pool }: ServerInPool) {
  const card = useRef<HTMLElement>(null)
  useLayoutEffect(() => {
    if (opener !== undefined) card.current?.focus()
  }, [])
  const title = report.value?.pools.find(({ name }) => name === pool)?.title
  const defaultDescription =
    server.state === 'ready' ? `It is in rotation for ${title}` : `It is ${server.state}`
  return (
    <section class="card" ref={card} tabIndex={-1} aria-label={`Server ${serverDisplayName(server)}`}>
      <header>
        <h2>{serverDisplayName(server)}</h2>
        <small>{pool === undefined ? server.member : server.address}</small>
        <button type="button" title="Shortcut: Esc" onClick={closeCard}>
          Close
        </button>
      </header>
      <p class="lead">
        <Text text={toFullSentence(server.sentence ?? (server.note || defaultDescription))} />
      </p>
      {server.container?.notes.map(note => (
        <p key={note} class="hint look">
          {withFinalPeriod(note)}
        </p>
      ))}
      {isLive.value ? (
        <LiveServerDetails server={server} pool={pool} />
      ) : (
        <>
          <dl>{pool !== undefined && <ServerDetails server={server} />}</dl>
          <p class="hint">The log and the buttons are only shown in the live view.</p>
        </>
      )}
    </section>
  )
}

/**
 * Shows the parts of the card that exist only in the live view: the buttons, resource usage and log.
 * Most of their data comes from the agent on the server's host.
 */
function LiveServerDetails({ server, pool }: ServerInPool) {
  const node = server.unreachable === undefined ? server.member : undefined
  const { response: host, error } = usePolledResponse(
    'GET /v1/host',
    node === undefined ? undefined : { node },
    HOST_POLL_MS,
  )
  const service = host && findServerService(host, { server, pool })
  const supervised = service?.isDiscovered ? undefined : service
  const whyUnsupervised = host && !supervised ? 'Muster did not start this server' : undefined
  const whyNoLog =
    server.member === undefined
      ? 'This server is listed directly in the HAProxy template, so Muster cannot drain or restart it'
      : (server.unreachable ?? error ?? whyUnsupervised)
  const canDrain = server.member !== undefined && (server.address !== undefined || !server.container)
  return (
    <>
      {/* Restart has no confirmation, so it comes first, where closing Drain's form can't move it. */}
      {node && (supervised || !server.container) && (
        <RestartAction id={withoutPort(server.id)} node={node} service={supervised?.name} />
      )}
      {canDrain && pool !== undefined && <DrainButton server={server} pool={pool} />}
      <dl>
        {pool !== undefined && <ServerDetails server={server} />}
        {host && <Resources host={host} service={server.container ? undefined : service} />}
      </dl>
      {node && supervised && (
        <Log
          node={node}
          service={supervised.name}
          startedAtMs={supervised.startedAtMs}
          errorLine={server.errorLine}
        />
      )}
      {server.container && <DockerCommands {...server.container} />}
      {whyNoLog && !server.container && (
        <p class="hint">
          {withFinalPeriod(server.member ? `Log and restart are unavailable: ${whyNoLog}` : whyNoLog)}
        </p>
      )}
      {login.value?.role === 'viewer' && (
        <p class="hint">
          This key is read-only. Run <code>muster dashboard</code> for a link that allows changes.
        </p>
      )}
      <Evidence name={serverFullName(server)} />
    </>
  )
}

function DrainButton({ server: { name, state, isCutOff }, pool }: ServerInPool & { pool: string }) {
  const pathInPool = toRawRequest('POST /v1/drain', { server: name, pool }).path
  const undoInPool = report.value?.jobs.find(({ stop }) => stop?.path === pathInPool)?.stop
  // Undo only this pool's drain, and keep the drains in other pools.
  if (state === 'drained' && undoInPool) return <Action {...undoInPool} />
  if (state === 'drained')
    return (
      <Action
        label="Undo drain"
        command={shell`muster drain --undo ${name}`}
        method="DELETE"
        path={toRawRequest('DELETE /v1/drain', { server: name }).path}
      />
    )
  // The dashboard's own host is cut off from the cluster, so a drain would not reach the other hosts.
  if (isCutOff) return null
  const pools =
    report.value?.pools.filter(({ servers }) => servers.some(server => server.name === name)) ?? []
  return (
    <Action
      label="Drain"
      command={shell`muster drain ${name}` + (pools.length > 1 ? shell` --pool ${pool}` : '')}
      method="POST"
      path={pathInPool}
      takesReason
    />
  )
}

/**
 * Shows the Docker commands that print a container's log and restart it. The card has no buttons for
 * these actions, because Muster did not start the container.
 */
function DockerCommands({ name, host }: ReportContainer) {
  return (
    <>
      <h3>Log and restart, on {host}</h3>
      <pre class="lines">{shell`docker logs --tail 50 ${name}\ndocker restart ${name}`}</pre>
    </>
  )
}

function ServerDetails({ server: { id, container, weight, isBackup } }: { server: ReportServer }) {
  const { requests = 0, failed = 0, responseMs, times } = traffic.value?.servers?.[id] ?? {}
  const none =
    traffic.value?.servers?.[id] === undefined && readyIds.value.has(id) ? 'not measured' : 'none'
  const rates = [
    `${formatAmount(requests)}/s`,
    failed > 0 ? `${formatAmount(failed)}/s failing` : 'no errors',
  ]
  const time = (ms: number) => formatDurationParts(ms).join('')
  return (
    <>
      <Fact name="Requests" parts={requests + failed > 0 ? rates : [none]} />
      <Fact
        name="Responses"
        parts={
          times
            ? [`median ${time(times.medianMs)}`, `95% within ${time(times.p95Ms)}`]
            : [responseMs !== undefined && `mean ${time(responseMs)}`]
        }
      />
      <Fact name="Share" parts={[isBackup && 'backup', weight !== undefined && `weight ${weight}`]} />
      <Fact name="Host" parts={[container?.host]} />
      <Fact name="Compose" parts={[container?.project, container?.service]} />
      <Fact name="Image" parts={[container?.image]} />
      <Fact name="Health" parts={[container?.health]} />
    </>
  )
}

function Resources({ host, service }: { host: HostReport; service: Service | undefined }) {
  const { cpu, memoryBytes, diskFreeBytes, version, directory } = service ?? {}
  const { memory, disk } = host
  const isOtherDisk =
    diskFreeBytes !== undefined && formatBytes(diskFreeBytes) !== formatBytes(disk.freeBytes)
  return (
    <>
      <Fact name="Version" parts={[version]} />
      <Fact name="Directory" parts={[directory]} />
      <Fact
        name="CPU"
        parts={[
          cpu !== undefined && `${formatPercent(cpu)} of a core`,
          `host ${formatPercent(host.cpu)}`,
        ]}
      />
      <Fact
        name="Memory"
        parts={[
          memoryBytes !== undefined && formatBytes(memoryBytes),
          `host ${formatBytes(memory.usedBytes)} of ${formatBytes(memory.totalBytes)}`,
        ]}
      />
      <Fact
        name="Disk"
        parts={[
          isOtherDisk && `service ${formatBytes(diskFreeBytes)} free`,
          `${isOtherDisk ? 'host ' : ''}${formatBytes(disk.freeBytes)} free`,
        ]}
      />
    </>
  )
}

function Fact({ name, parts }: { name: string; parts: readonly (string | false | undefined)[] }) {
  if (!parts.some(Boolean)) return null
  return (
    <>
      <dt>{name}</dt>
      <dd>{parts.filter(Boolean).join(' · ')}</dd>
    </>
  )
}

function findServerService(
  { services }: HostReport,
  { server, pool }: ServerInPool,
): Service | undefined {
  if (pool === undefined) return services.find(({ name }) => name === server.name)
  const inPool = services.filter(service => service.pool === pool)
  const exact = inPool.find(({ port }) => server.id.endsWith(`:${port}`))
  return exact ?? (inPool.length === 1 ? inPool[0] : undefined)
}

function withoutPort(id: string): string {
  return id.replace(/:\d+$/, '')
}
