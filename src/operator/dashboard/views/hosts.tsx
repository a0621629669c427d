/** Shows the hosts, virtual IPs, providers and log sinks. */
import type { ReportAddress, ReportProvider, SinkReport } from '../../../cluster/api/index.ts'
import { formatCount } from '../../../base/tools/format.ts'
import { usePolledResponse } from '../drivers/polling.ts'
import { findPoolTitle } from '../pools.ts'
import { matchesSearch, past } from '../state.ts'
import { badClass } from '../summary.ts'
import { withFinalPeriod } from '../formatting.ts'
import { useTruncatedList } from './lists.tsx'
import { Mark } from './mark.tsx'
import { Text } from './text.tsx'

const HOSTS_POLL_MS = 5_000
const HOSTS_SHOWN = 30
const PROVIDERS_SHOWN = 6
const SINKS_SHOWN = 4

/** Lists the members of the cluster, with the failed members first. */
export function Hosts() {
  const { response, error } = usePolledResponse(
    'GET /v1/hosts',
    past.value ? undefined : {},
    HOSTS_POLL_MS,
  )
  const found = (response?.hosts ?? [])
    .filter(({ name, address, version }) => matchesSearch(name, address, version))
    .sort((a, b) => Number(b.status === 'failed') - Number(a.status === 'failed'))
  const [shown, more] = useTruncatedList(found, HOSTS_SHOWN)
  if (past.value) return <p class="hint">The list of hosts is only shown in the live view.</p>
  if (error !== undefined) return <p class="hint">Cannot load the hosts: {withFinalPeriod(error)}</p>
  if (response && found.length === 0) return <p class="hint">No matching host.</p>
  return (
    <section class="host-rows">
      <table>
        <thead>
          <tr>
            <th>Host</th>
            <th>Address</th>
            <th>Role</th>
            <th>Muster</th>
            <th class="n">In rotation</th>
          </tr>
        </thead>
        <tbody>
          {shown.map(({ name, address, status, role, version, servers, ready, note }) => (
            <tr key={name}>
              <td class={status === 'failed' ? 'look' : ''}>
                <Mark shape={status === 'alive' ? 'ready' : 'out'} />
                <b>{name}</b>{' '}
                <small>{[status !== 'alive' && status, note].filter(Boolean).join(', ')}</small>
              </td>
              <td>{address}</td>
              <td>{role}</td>
              <td>{version ?? <small>not known</small>}</td>
              <td class="n">{servers > 0 ? `${ready} of ${servers}` : <small>–</small>}</td>
            </tr>
          ))}
        </tbody>
      </table>
      {more}
    </section>
  )
}

/** Lists the service discovery providers. Providers that have a problem come first. */
export function Providers({ providers }: { providers: readonly ReportProvider[] }) {
  const found = providers
    .filter(({ name, list, pool }) => matchesSearch(name, list, pool))
    .sort((a, b) => Number(a.state === 'ok') - Number(b.state === 'ok'))
  const [shown, more] = useTruncatedList(found, PROVIDERS_SHOWN)
  if (found.length === 0) return null
  return (
    <section class="shared providers">
      <h2>Providers</h2>
      {shown.map(({ name, list, pool, state, servers, note }, index) => (
        <div class="job" key={index}>
          <b class={state === 'ok' ? '' : 'look'}>
            {name} {list}
          </b>
          <small>
            {formatCount(servers, 'server')}
            {pool !== undefined && ` for ${findPoolTitle(pool)}`}
            {note && `; ${note}`}
          </small>
        </div>
      ))}
      {more}
    </section>
  )
}

/** Shows which load balancer holds each virtual IP, and which load balancers could take it over. */
export function VirtualIps({ addresses }: { addresses: readonly ReportAddress[] }) {
  if (addresses.length === 0) return null
  return (
    <section class="shared">
      <h2>{addresses.length === 1 ? 'Virtual IP' : 'Virtual IPs'}</h2>
      {addresses.map(({ ip, active, balancers, notes }) => (
        <div class="job" key={ip}>
          <b class={active.length === 1 ? '' : badClass.value}>
            {ip}{' '}
            {active.length === 0 ? 'has no active load balancer' : `is on ${active.join(' and on ')}`}
          </b>
          {balancers.map(({ name, role, note, needsLook }) => (
            <small key={name} class={needsLook ? 'look' : ''}>
              {name}: {role}, {note}
            </small>
          ))}
          {notes.map(note => (
            <small key={note} class="look">
              <Text text={note} />
            </small>
          ))}
        </div>
      ))}
    </section>
  )
}

/**
 * Shows how far each log sink in `log.ship` is behind on each host. Sinks that need attention come
 * first, followed by those that are furthest behind.
 */
export function Sinks({ sinks }: { sinks: readonly SinkReport[] }) {
  // Compare whole seconds, so that small differences don't keep reordering the rows.
  const seconds = ({ behindMs }: SinkReport) => Math.floor(behindMs / 1_000)
  const found = sinks
    .filter(({ sink, host }) => matchesSearch(sink, host))
    .sort((a, b) => Number(b.needsLook) - Number(a.needsLook) || seconds(b) - seconds(a))
  const [shown, more] = useTruncatedList(found, SINKS_SHOWN)
  if (found.length === 0) return null
  return (
    <section class="shared sinks">
      <h2>Log sinks</h2>
      {shown.map(({ sink, host, needsLook, note }) => (
        <div class="job" key={`${sink} ${host}`}>
          <b class={needsLook ? 'look' : ''}>
            {sink} on {host}
          </b>
          <small>{note}</small>
        </div>
      ))}
      {more}
    </section>
  )
}
