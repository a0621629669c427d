/** The card of one server. */
import { computed, effect, signal, useSignal } from '@preact/signals'
import { useEffect, useLayoutEffect, useRef } from 'preact/hooks'
import type { HostReport, ReportServer } from '../../api/index.ts'
import { toRawRequest } from '../../api/raw-request.ts'
import { ask, repeatWhileVisible } from '../drivers/agent.ts'
import { isLive, liveReport, login, opened, readyIds, report, traffic } from '../state.ts'
import { amount, bytes, percent, quoted, sentence } from '../words.ts'
import { Action } from './action.tsx'
import { Evidence, Log } from './log.tsx'
import { Text } from './text.tsx'

type Service = HostReport['services'][number]

interface Subject {
  readonly server: ReportServer
  readonly pool: string
}

const HOST_POLL_MS = 3_000
/** On narrower screens the card covers the page. The same number is in page.css. */
const WIDE = matchMedia('(min-width: 1201px)')
const isWide = signal(WIDE.matches)
WIDE.addEventListener('change', () => (isWide.value = WIDE.matches))

/** The element that gets the focus back. Undefined if the card has opened by itself. */
let opener: Element | undefined

export const openServer = computed((): Subject | undefined => {
  const id = opened.value
  if (id === undefined) return undefined
  const all = report.value?.pools.flatMap(({ name, servers }) =>
    servers.map(server => ({ server, pool: name })),
  )
  // With `port: auto`, a restart changes the end of the id.
  const similar = all?.filter(({ server }) => withoutPort(server.id) === withoutPort(id))
  return similar?.length === 1 ? similar[0] : similar?.find(({ server }) => server.id === id)
})
export const openId = computed(() => openServer.value?.server.id)

const worst = computed(() => {
  const verdict = liveReport.value?.verdict
  return verdict?.harm === 'none' ? undefined : verdict?.server
})
// The worst server's card opens by itself. It replaces no other card: somebody may be about to click.
effect(() => {
  if (!isWide.value && opener === undefined) opened.value = undefined
  if (!isWide.value || worst.value === undefined || openServer.peek()) return
  opener = undefined
  opened.value = worst.value
})

export function openCard(id: string): void {
  opener = document.activeElement ?? document.body
  if (openId.value === id) document.querySelector<HTMLElement>('.card')?.focus()
  opened.value = id
}

export function closeCard(): void {
  const row = document.querySelector(`[data-id="${CSS.escape(openId.value ?? '')}"]`)
  const hadFocus = document.activeElement?.closest('.card')
  opened.value = undefined
  const back = opener?.isConnected && opener !== document.body ? opener : row
  if (hadFocus && back instanceof HTMLElement) back.focus()
  opener = undefined
}

/** Shows the details of one server. */
export function Card({ server, pool }: Subject) {
  const card = useRef<HTMLElement>(null)
  useLayoutEffect(() => {
    if (opener !== undefined) card.current?.focus()
  }, [])
  const usual = server.state === 'ready' ? `It takes traffic in pool ${pool}` : `It is ${server.state}`
  return (
    <section class="card" ref={card} tabIndex={-1} aria-label={`Server ${server.name}`}>
      <header>
        <h2>{server.name}</h2>
        <small>{server.address}</small>
        <button type="button" title="Key: Esc" onClick={closeCard}>
          Close
        </button>
      </header>
      <p class="lead">
        <Text text={sentence(server.sentence ?? (server.note || usual))} />
      </p>
      {isLive.value ? (
        <LiveParts server={server} pool={pool} />
      ) : (
        <>
          <dl>
            <Traffic id={server.id} />
          </dl>
          <p class="hint">Only the live page has the log and the buttons.</p>
        </>
      )}
    </section>
  )
}

/** The parts that need the server's own agent. */
function LiveParts({ server, pool }: Subject) {
  const node = server.unreachable === undefined ? server.member : undefined
  const { host, error } = useHost(node)
  const service = host && serviceOf(host, { server, pool })
  const supervised = service?.isDiscovered ? undefined : service
  const whyNoLog =
    server.member === undefined
      ? 'HAProxy’s template lists this server itself. Muster cannot drain or restart it'
      : (server.unreachable ?? error ?? (host && !supervised ? 'its agent does not run it' : undefined))
  return (
    <>
      {server.member !== undefined && <Drain server={server} pool={pool} />}
      {node && supervised && (
        <Action
          label="Restart"
          command={`muster restart ${quoted(supervised.name)} --on ${quoted(node)}`}
          method="POST"
          path={toRawRequest('POST /v1/restart', { service: supervised.name, node }).path}
          done="The restart is ordered. The last server of a pool may wait for another one."
        />
      )}
      <dl>
        <Traffic id={server.id} />
        {host && <Resources host={host} service={service} />}
      </dl>
      {node && supervised && (
        <Log
          node={node}
          service={supervised.name}
          startedAtMs={supervised.startedAtMs}
          errorLine={server.errorLine}
        />
      )}
      {whyNoLog && (
        <p class="hint">{sentence(server.member ? `No log and no restart: ${whyNoLog}` : whyNoLog)}</p>
      )}
      {login.value?.role === 'viewer' && (
        <p class="hint">
          This key can only read. <code>muster dashboard</code> prints a link with buttons.
        </p>
      )}
      <Evidence name={server.name} />
    </>
  )
}

function Drain({ server: { name, state, isCutOff }, pool }: Subject) {
  const pathInPool = toRawRequest('POST /v1/drain', { server: name, pool }).path
  const undoInPool = report.value?.jobs.find(({ stop }) => stop?.path === pathInPool)?.stop
  if (state === 'drained' && undoInPool) return <Action {...undoInPool} /> // drains in other pools stay
  if (state === 'drained')
    return (
      <Action
        label="Take it back"
        command={`muster drain --undo ${quoted(name)}`}
        method="DELETE"
        path={toRawRequest('DELETE /v1/drain', { server: name }).path}
      />
    )
  if (isCutOff) return null // the trouble is here, and a drain would not reach the other hosts
  const pools =
    report.value?.pools.filter(({ servers }) => servers.some(server => server.name === name)) ?? []
  return (
    <Action
      label="Drain"
      command={`muster drain ${quoted(name)}${pools.length > 1 ? ` --pool ${quoted(pool)}` : ''}`}
      method="POST"
      path={pathInPool}
      canForce
    />
  )
}

function Traffic({ id }: { id: string }) {
  const { requests = 0, failed = 0, answerMs } = traffic.value?.servers?.[id] ?? {}
  const parts = [
    `${amount(requests)}/s`,
    failed > 0 ? `${amount(failed)}/s fail` : 'no errors',
    answerMs !== undefined && `${amount(answerMs)} ms`,
  ]
  const none =
    traffic.value?.servers?.[id] === undefined && readyIds.value.has(id) ? 'not measured' : 'none'
  return <Fact name="Requests" parts={requests + failed > 0 || answerMs ? parts : [none]} />
}

function Resources({ host, service }: { host: HostReport; service: Service | undefined }) {
  const { cpu, memoryBytes, diskFreeBytes, version } = service ?? {}
  const { memory, disk } = host
  const isOtherDisk = diskFreeBytes !== undefined && bytes(diskFreeBytes) !== bytes(disk.freeBytes)
  return (
    <>
      {version && <Fact name="Version" parts={[version]} />}
      <Fact
        name="Processor"
        parts={[cpu !== undefined && `${percent(cpu)} of a core`, `host ${percent(host.cpu)}`]}
      />
      <Fact
        name="Memory"
        parts={[
          memoryBytes !== undefined && bytes(memoryBytes),
          `host ${bytes(memory.usedBytes)} of ${bytes(memory.totalBytes)}`,
        ]}
      />
      <Fact
        name="Disk"
        parts={[
          isOtherDisk && `service ${bytes(diskFreeBytes)} free`,
          `${isOtherDisk ? 'host ' : ''}${bytes(disk.freeBytes)} free`,
        ]}
      />
    </>
  )
}

function Fact({ name, parts }: { name: string; parts: readonly (string | false)[] }) {
  return (
    <>
      <dt>{name}</dt>
      <dd>{parts.filter(Boolean).join(' · ')}</dd>
    </>
  )
}

function useHost(node: string | undefined): { host?: HostReport; error?: string } {
  const answer = useSignal<{ host?: HostReport; error?: string }>({})
  useEffect(() => {
    answer.value = {}
    if (node === undefined) return undefined
    return repeatWhileVisible(HOST_POLL_MS, async ended => {
      const fresh = await ask('GET /v1/host', { node }, { signal: ended }).then(
        host => ({ host }),
        (error: Error) => ({ error: error.message }),
      )
      if (!ended.aborted) answer.value = fresh
    })
  }, [node])
  return answer.value
}

function serviceOf({ services }: HostReport, { server, pool }: Subject): Service | undefined {
  const inPool = services.filter(service => service.pool === pool)
  const exact = inPool.find(({ port }) => server.id.endsWith(`:${port}`))
  return exact ?? (inPool.length === 1 ? inPool[0] : undefined)
}

function withoutPort(id: string): string {
  return id.replace(/:\d+$/, '')
}
