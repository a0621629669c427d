import type { Figures, ReportPool, ReportServer, ScaleReport } from '../../api/index.ts'
import { placesOf } from '../../api/scale-text.ts'
import { badClass, isDown, isFound, isTroubleNew, search, traffic } from '../state.ts'
import { amount } from '../words.ts'
import { openCard, openId } from './card.tsx'
import { Mark, shapeOf } from './mark.tsx'

/** A larger pool has a row for each server that needs a look, and a dot for each of the others. */
const ROWS_MAX = 6

export function Pool({ pool, scale }: { pool: ReportPool; scale: readonly ScaleReport[] }) {
  const found = foundIn(pool)
  const unusual = [
    ...found.filter(({ needsLook }) => needsLook),
    ...found.filter(({ needsLook, state }) => !needsLook && state !== 'ready'),
  ]
  const rows = found.length > ROWS_MAX ? unusual.slice(0, ROWS_MAX) : found
  const dots = found.filter(server => !rows.includes(server))
  const ready = isDown.value ? 0 : pool.servers.filter(({ state }) => state === 'ready').length
  return (
    <div class="pool">
      <h2>
        <span>{pool.name}</span>
        <small class={ready === 0 && found.length > 0 ? `none ${badClass.value}` : ''}>
          {found.length > 0 ? `${ready} of ${pool.servers.length} in traffic` : 'no server'}
        </small>
      </h2>
      {scale.map(report => (
        <Replicas key={report.name} report={report} title={pool.name} />
      ))}
      {rows.map(server => (
        <Row key={server.id} server={server} />
      ))}
      {dots.length > 0 && <Dots servers={dots} />}
      {found.length === 0 && scale.length === 0 && (
        <p class="nothing">
          A server appears here when its host joins: <code>muster init --join …</code>
        </p>
      )}
    </div>
  )
}

/** Draws a service with `scale` that is in no pool of this balancer. */
export function Workers({ report }: { report: ScaleReport }) {
  return (
    <div class="pool">
      <h2>
        <span>{report.name}</span>
        <small>{`${report.serving} of ${report.number} running`}</small>
      </h2>
      <Replicas report={report} title={report.name} />
    </div>
  )
}

/** Says how many replicas there are, why, and where. Does not repeat the title above it. */
function Replicas({ report: { sentence, hosts }, title }: { report: ScaleReport; title: string }) {
  return (
    <p class="replicas">
      <span>{sentence.startsWith(`${title}: `) ? sentence.slice(title.length + 2) : sentence}</span>
      <small>{placesOf(hosts)}</small>
    </p>
  )
}

/** Returns the servers that fit the search. */
export function foundIn({ name, servers }: ReportPool): readonly ReportServer[] {
  if (search.value === '') return servers
  return servers.filter(server => isFound(name, server.name, server.address, server.note))
}

/** Adds up the traffic of servers. Undefined if none of them was measured. */
export function figuresOf(ids: readonly string[]): Omit<Figures, 'waiting'> | undefined {
  const all = ids.flatMap(id => traffic.value?.servers?.[id] ?? [])
  if (all.length <= 1) return all[0]
  const sum = (part: (figures: Figures) => number) =>
    all.reduce((total, figures) => total + part(figures), 0)
  const timed = sum(figures => (figures.answerMs === undefined ? 0 : figures.requests))
  return {
    requests: sum(figures => figures.requests),
    failed: sum(figures => figures.failed),
    answerMs:
      timed > 0 ? sum(figures => (figures.answerMs ?? 0) * figures.requests) / timed : undefined,
  }
}

function Row({ server }: { server: ReportServer }) {
  const { id, name, note, state, needsLook, isSlow } = server
  return (
    <button
      type="button"
      class={needsLook ? 'server look' : 'server'}
      data-id={id}
      aria-expanded={openId.value === id}
      onClick={() => openCard(id)}
    >
      <Mark shape={shapeOf(server)} />
      <b>{name}</b>
      <small class="note">{note || (state === 'ready' ? '' : state)}</small>
      <Numbers ids={[id]} isSlow={isSlow} isExpected={state === 'ready' && note === ''} />
    </button>
  )
}

/** All dots are one stop for the Tab key. The arrow keys move between them. */
function Dots({ servers }: { servers: readonly ReportServer[] }) {
  const move = (event: KeyboardEvent) => {
    const { nextElementSibling: next, previousElementSibling: previous } = event.target as Element
    const target = { ArrowRight: next, ArrowLeft: previous }[event.key]
    if (target instanceof HTMLElement) target.focus()
  }
  return (
    <div class="dots">
      <div role="toolbar" aria-label="Other servers" onKeyDown={move}>
        {servers.map((server, index) => (
          <button
            key={server.id}
            type="button"
            class={server.needsLook ? 'look' : ''}
            data-id={server.id}
            tabIndex={index === 0 ? 0 : -1}
            title={`${server.name} ${server.note}`.trim()}
            aria-label={`${server.name} ${server.note}`.trim()}
            aria-expanded={openId.value === server.id}
            onClick={() => openCard(server.id)}
          >
            <Mark shape={shapeOf(server)} />
          </button>
        ))}
      </div>
      <Numbers ids={servers.map(({ id }) => id)} />
    </div>
  )
}

/** Only this part of a row is drawn again each second. */
function Numbers({
  ids,
  isSlow,
  isExpected,
}: {
  ids: readonly string[]
  isSlow?: boolean | undefined
  isExpected?: boolean
}) {
  if (isTroubleNew.value) return null
  const figures = figuresOf(ids)
  if (figures === undefined)
    return isExpected ? (
      <span class="numbers">
        <small>not measured</small>
      </span>
    ) : null
  return (
    <span class="numbers">
      {figures.failed > 0 && <small class={badClass.value}>{amount(figures.failed)}/s fail</small>}
      <span>
        {amount(figures.requests)}
        <small>/s</small>
      </span>
      <span class={isSlow ? 'look' : ''}>
        {figures.answerMs !== undefined && [amount(figures.answerMs), <small key="unit"> ms</small>]}
      </span>
    </span>
  )
}
