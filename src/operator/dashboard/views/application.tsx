/**
 * The sections that appear only in an application's view: its services, log, deploys, resource usage
 * and volumes.
 */
import { useSignal } from '@preact/signals'
import { formatBytes } from '../../../base/tools/format.ts'
import type {
  ApplicationStatus,
  ReportDeploy,
  ReportReplica,
  ScheduleReport,
} from '../../../cluster/api/index.ts'
import {
  backupText,
  formatDeployOrigin,
  formatDeployOutcome,
  formatDeployTitle,
  lastRunText,
  nextRunText,
} from '../../../cluster/api/application-text.ts'
import { toFullName } from '../../../cluster/tags/tags.ts'
import { openPool } from '../pools.ts'
import { details, past, shownMs } from '../state.ts'
import { formatPercent, toFullSentence, withFinalPeriod } from '../formatting.ts'
import { useTruncatedList } from './lists.tsx'
import { Log } from './log.tsx'
import { Mark, type SHAPES } from './mark.tsx'
import { Text } from './text.tsx'

type Shape = keyof typeof SHAPES

const DEPLOYS_SHOWN = 5
const HOSTS_SHOWN = 5
const OUTCOME_SHAPES: Readonly<Record<ReportDeploy['outcome'], Shape>> = {
  running: 'draining',
  complete: 'ready',
  failed: 'out',
  'rolled back': 'out',
  unknown: 'change',
}
const RUN_SHAPES = { running: 'draining', done: 'ready', failed: 'out' } as const

export function Services() {
  const { response, error } = details.value
  if (past.value) return <p class="hint">Services and their logs are only shown in the live view.</p>
  if (error !== undefined) return <p class="hint">Cannot load the services: {withFinalPeriod(error)}</p>
  if (response === undefined || response.services.length === 0) return null
  return (
    <>
      <section class="services">
        <h2>Services</h2>
        {response.services.map(({ name, replicas, variables, schedule }) => (
          <div key={name}>
            <b>{name}</b>
            <div>
              <ul>
                {replicas.map((replica, index) => (
                  <Replica key={index} {...replica} />
                ))}
                {schedule ? (
                  <ScheduleStatus {...schedule} />
                ) : (
                  replicas.length === 0 && <li>no replica</li>
                )}
              </ul>
              {variables.length > 0 && (
                <small>
                  Variables: <code>{variables.join(' ')}</code>
                </small>
              )}
            </div>
          </div>
        ))}
      </section>
      <ServiceLog key={response.name} {...response} />
    </>
  )
}

export function Resources() {
  const { usage = [] } = details.value.response ?? {}
  const [shown, more] = useTruncatedList(past.value ? [] : usage, HOSTS_SHOWN)
  const size = (bytes: number | undefined) => (bytes === undefined ? '–' : formatBytes(bytes))
  if (shown.length === 0) return null
  return (
    <section class="resources">
      <table>
        <thead>
          <tr>
            <th>Resources</th>
            <th class="n" title="100% is one core">
              CPU
            </th>
            <th class="n">Memory</th>
            <th class="n" title="Releases, volumes and backups">
              Disk
            </th>
          </tr>
        </thead>
        <tbody>
          {shown.map(({ host, cpus, memoryBytes, diskBytes }) => (
            <tr key={host}>
              <td>{host}</td>
              <td class="n">{cpus === undefined ? '–' : formatPercent(cpus)}</td>
              <td class="n">{size(memoryBytes)}</td>
              <td class="n">{size(diskBytes)}</td>
            </tr>
          ))}
        </tbody>
      </table>
      {more}
    </section>
  )
}

export function Volumes() {
  const { backups = [], alerts = [] } = details.value.response ?? {}
  if (past.value || backups.length === 0) return null
  const hasAlert = alerts.some(({ code }) => code.startsWith('backup-') || code === 'data-host-silent')
  return (
    <section class="volumes">
      <h2>Volumes</h2>
      <ul>
        {backups.map(volume => (
          <li key={volume.name + volume.host} class={hasAlert ? 'look' : ''}>
            <Mark
              shape={hasAlert ? 'look' : (volume.copyMs ?? volume.offsiteMs) ? 'ready' : 'change'}
            />
            <p>
              {volume.name} on {volume.host}
            </p>
            <b>{volume.bytes !== undefined && formatBytes(volume.bytes)}</b>
            <small class={hasAlert ? 'reason' : ''}>
              Last backup: {backupText(volume, shownMs.value)}
            </small>
          </li>
        ))}
      </ul>
    </section>
  )
}

function Replica({ host, state, note }: ReportReplica) {
  const remark = [state !== 'ready' && state, note.replace(` (says ${host})`, '')]
    .filter(Boolean)
    .join(': ')
  return (
    <li class={remark && 'noted'}>
      <Mark
        shape={state === 'ready' ? 'ready' : /^(drain|start|stopping)/.test(state) ? 'draining' : 'out'}
      />
      <p>
        {host}{' '}
        <small>
          <Text text={remark} />
        </small>
      </p>
    </li>
  )
}

function ScheduleStatus(schedule: ScheduleReport) {
  const { last } = schedule
  return (
    <li class="noted">
      <Mark shape={last ? RUN_SHAPES[last.state] : 'change'} />
      <p>
        {lastRunText(schedule, shownMs.value)}{' '}
        <small>Next run: {nextRunText(schedule, shownMs.value)}</small>
      </p>
    </li>
  )
}

/**
 * Shows the log of one service on one host. By default, it shows a replica that isn't ready or a
 * scheduled run that failed, or else a replica of the pool that is selected in the dashboard.
 */
function ServiceLog({ name: application, services, summary }: ApplicationStatus) {
  const logSources = services.flatMap(({ name, pool, replicas, schedule }) =>
    (schedule?.last ? [schedule.last] : replicas)
      .filter(({ state }) => state !== 'unknown')
      .map(({ host, state }) => ({ host, state, name, pool, label: `${name} on ${host}` })),
  )
  const chosen = useSignal(logSources.find(({ state }) => !/^(ready|running|done)$/.test(state))?.label)
  const shown =
    logSources.find(({ label }) => label === chosen.value) ??
    logSources.find(({ pool }) => pool === openPool.value) ??
    logSources[0]
  if (shown === undefined) return null
  return (
    <section class="service-log">
      <select
        class="tool"
        aria-label="Service and host whose log is shown"
        value={shown.label}
        onChange={event => (chosen.value = event.currentTarget.value)}
      >
        {[...new Set(logSources.map(({ label }) => label))].map(label => (
          <option key={label}>{label}</option>
        ))}
      </select>
      <Log
        key={shown.label}
        node={shown.host}
        service={toFullName(application, shown.name)}
        errorLine={summary.alert?.errorLine}
      />
    </section>
  )
}

export function Deploys() {
  const { deploys = [], active } = details.value.response ?? {}
  const [shown, more] = useTruncatedList(past.value ? [] : deploys, DEPLOYS_SHOWN)
  if (shown.length === 0) return null
  return (
    <section class="deploys">
      <h2>Deploys</h2>
      <ol>
        {shown.map(deploy => (
          <li key={deploy.number} class={deploy.outcome === 'failed' ? 'look' : ''}>
            <Mark shape={OUTCOME_SHAPES[deploy.outcome]} />
            <p>{formatDeployTitle(deploy)}</p>
            <b>{deploy.number === active?.number ? 'active' : formatDeployOutcome(deploy)}</b>
            <small>{formatDeployOrigin(deploy, shownMs.value)}</small>
            {deploy.reason && (
              <small class="reason">
                <Text text={toFullSentence(deploy.reason)} />
              </small>
            )}
            {!!deploy.buildLines?.length && (
              <BuildLines lines={deploy.buildLines} isOpen={deploy === deploys[0]} />
            )}
          </li>
        ))}
      </ol>
      {more}
    </section>
  )
}

function BuildLines({ lines, isOpen }: { lines: readonly string[]; isOpen: boolean }) {
  return (
    <details open={isOpen}>
      <summary>Last lines of the build output</summary>
      <div class="lines">
        <div tabIndex={0} role="group" aria-label="Build output">
          <pre>{lines.join('\n')}</pre>
        </div>
      </div>
    </details>
  )
}
