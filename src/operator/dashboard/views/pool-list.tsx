/**
 * The overview for many pools. Pools in trouble come first and are expanded. Each other pool has one
 * row.
 */
import type { HealthReport } from '../../../cluster/api/index.ts'
import { formatCount } from '../../../base/tools/format.ts'
import { linkTo } from '../drivers/address.ts'
import {
  metricsOfPool,
  foundIn,
  foundPools,
  openPool,
  type PoolHealth,
  troubledPools,
} from '../pools.ts'
import { charts, isFound, past, place, range, search } from '../state.ts'
import { amount, RANGE_NAMES } from '../words.ts'
import { NewFailures } from './failures.tsx'
import { Labels } from './lists.tsx'
import { Mark, shapeOf } from './mark.tsx'
import { Row, Time, unusualOf, Workers } from './pool.tsx'

/**
 * The most rows that an expanded pool shows: for unusual servers, for servers that match the search, and
 * for kinds of failed requests.
 */
const SHOWN = { servers: 2, foundServers: 8, failures: 2 }
/** The pools that a search finds are expanded if there are at most this many. */
const FOUND_OPEN_MAX = 4
/** A pool's row shows up to this many servers as dots. With more servers, it shows only their number. */
const DOTS_MAX = 8

export function PoolList({ report }: { report: HealthReport }) {
  const found = foundPools.value
  const isNarrowed = search.value.trim() !== '' && found.length <= FOUND_OPEN_MAX
  const open = found.filter(health => isNarrowed || troubledPools.value.includes(health))
  const rows = found.filter(health => !open.includes(health))
  const half = Math.ceil(rows.length / 2)
  const workers = report.scale?.filter(
    ({ name, pool }) => isFound(name) && !report.pools.some(other => other.name === pool),
  )
  return (
    <>
      {open.length > 0 && (
        <div class="open-pools">
          {open.map(health => (
            <OpenPool key={health.pool.name} health={health} isFound={isNarrowed} />
          ))}
        </div>
      )}
      <Labels report={report} />
      {rows.length > 0 && (
        <section class="pool-rows" aria-label="Pools">
          <Rows pools={rows.slice(0, half)} />
          {rows.length > 1 && <Rows pools={rows.slice(half)} />}
        </section>
      )}
      {found.length === 0 && (
        <p class="nothing">No pool, container or Compose service of a pool is found.</p>
      )}
      {workers?.map(worker => (
        <Workers key={worker.name} report={worker} />
      ))}
    </>
  )
}

/** Shows links to other pools that match the search. */
export function FoundElsewhere() {
  const others = foundPools.value.filter(health => health !== openPool.value)
  const isOverview = !place.value.pool && !place.value.view
  if (isOverview || search.value.trim() === '' || others.length === 0) return null
  return (
    <p class="elsewhere">
      <small>Found in</small>
      {others.slice(0, FOUND_OPEN_MAX).map(({ pool: { name, title } }) => (
        <a key={name} href={linkTo({ pool: name })}>
          {title}
        </a>
      ))}
      {others.length > FOUND_OPEN_MAX && (
        <small>and {formatCount(others.length - FOUND_OPEN_MAX, 'more pool')}</small>
      )}
    </p>
  )
}

function OpenPool({
  health: { pool, level, state },
  isFound,
}: {
  health: PoolHealth
  isFound: boolean
}) {
  const servers = isFound ? foundIn(pool) : unusualOf(pool.servers)
  const shown = servers.slice(0, isFound ? SHOWN.foundServers : SHOWN.servers)
  const link = linkTo({ pool: pool.name })
  const isTroubled = level === 'hurt' || level === 'look'
  return (
    <section class={`open-pool is-${level}`}>
      <h2>
        <a href={link}>{pool.title}</a>
        <span class={level}>{state}</span>
      </h2>
      {isTroubled && <NewFailures pool={pool.name} count={SHOWN.failures} />}
      {shown.map(server => (
        <Row key={server.id} server={server} />
      ))}
      {servers.length > shown.length && (
        <a class="more" href={link}>
          and {formatCount(servers.length - shown.length, 'more server')}
        </a>
      )}
    </section>
  )
}

function Rows({ pools }: { pools: readonly PoolHealth[] }) {
  return (
    <table>
      <thead>
        <tr>
          <th>Pool</th>
          <th>Servers</th>
          <th class="n">Requests</th>
          <th class="n" title={`Failed requests in ${RANGE_NAMES[range.value]}`}>
            Failed
          </th>
          <th class="n" title="95 % of the responses took this long, or less">
            95 %
          </th>
        </tr>
      </thead>
      <tbody>
        {pools.map(health => (
          <PoolRow key={health.pool.name} health={health} />
        ))}
      </tbody>
    </table>
  )
}

function PoolRow({ health: { pool, level, state, isServing } }: { health: PoolHealth }) {
  const { requests, times } = metricsOfPool(pool.name) ?? {}
  const failed = past.value ? undefined : charts.value.response?.pools?.[pool.name]?.failed
  const hasDots = isServing && pool.servers.length <= DOTS_MAX
  return (
    <tr class={`is-${level}`}>
      <td>
        <a href={linkTo({ pool: pool.name })} title={pool.title}>
          {pool.title}
        </a>
      </td>
      <td title={state} colSpan={isServing ? 1 : 2}>
        {hasDots ? (
          <span class="marks" role="img" aria-label={state}>
            {pool.servers.map(server => (
              <span key={server.id} class={server.needsLook ? 'look' : ''}>
                <Mark shape={shapeOf(server)} />
              </span>
            ))}
          </span>
        ) : (
          <small class={level}>{isServing ? state.replace(' in traffic', '') : state}</small>
        )}
      </td>
      {isServing && (
        <td class="n">
          {amount(requests)}
          {requests !== undefined && <small>/s</small>}
        </td>
      )}
      <td class="n">
        {failed ? <b class="look">{amount(failed)}</b> : <small>{failed ?? '–'}</small>}
      </td>
      <td class="n">{times ? <Time ms={times.p95Ms} /> : <small>–</small>}</td>
    </tr>
  )
}
