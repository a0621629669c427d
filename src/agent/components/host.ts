import { startApi } from '../../cluster/api/server.ts'
import { componentLog, messageOf, VERSION } from '../../base/tools/index.ts'
import { assertTagsFit } from '../../host/announce/index.ts'
import type { Firewall } from '../../host/firewall/index.ts'
import type { Supervisor } from '../../host/supervisor/index.ts'
import { assertKnownFormat, recordFormat } from '../../replicas/migrations/index.ts'
import { Dashboard } from '../dashboard.ts'
import { ensureTrustedDirectory, lockRunDir } from '../drivers/run-dir-lock.ts'
import { type EventLogWriter, startEventLogWriter } from '../event-log/event-log-writer.ts'
import { startServices } from '../services/services.ts'
import type { HostContext } from './context.ts'
import type { LogShipping } from './log-shipping.ts'
import { ALL_ROUTES } from '../routes.ts'

/**
 * Logs the configuration's warnings and checks that the tags fit within the size limit. Then claims the
 * run and state directories, so that no other agent can use them.
 */
export async function claimAgentDirectories(host: HostContext): Promise<void> {
  const { config, clock, log, scope, signal } = host
  const { state_dir } = config
  for (const warning of config.warnings) log.warn({}, warning)
  assertTagsFit(config.node.tags, config.services)
  const lock = await lockRunDir(config.run_dir, clock, signal)
  scope.defer(() => lock.release({ remove: true }))
  ensureTrustedDirectory('state_dir', state_dir)
  // An existing state directory has been migrated by now, so one without a format is new.
  if (assertKnownFormat(state_dir) === undefined)
    await recordFormat(state_dir).catch(failure =>
      log.warn({ reason: messageOf(failure) }, 'cannot record the format of the state directory'),
    )
}

/**
 * Opens the event log. When the agent shuts down, it appends a final record that says whether it
 * stopped or handed over.
 */
export async function startEventLog(host: HostContext): Promise<EventLogWriter> {
  const writer = await startEventLogWriter(host.config, host, host.scope)
  host.components.add({ stop: how => writer.setFinalEvent(how === 'stop' ? 'stopped' : 'handed over') })
  return writer
}

/**
 * Starts listening on the API's socket and network addresses. Until `Components.openApi` is called, the
 * API responds that the agent is still starting.
 */
export async function listenForApiAndDashboard(
  host: HostContext,
  { eventLog }: EventLogWriter,
): Promise<Dashboard> {
  const { config, clock, log, scope, components } = host
  const deps = { clock, eventLog, log: componentLog(log, 'api'), backend: () => components.backend() }
  components.add({ api: { 'GET /v1/version': () => ({ version: VERSION }) } })
  scope.use(await startApi({ socketPath: config.api.socket }, { ...deps, routes: ALL_ROUTES }))
  return await Dashboard.start(config, deps, scope)
}

/**
 * Starts or adopts the services. This runs before gossip starts, so the node's first tags already list
 * the ready services.
 */
export async function superviseServices(
  host: HostContext,
  writer: EventLogWriter,
  { keptLines }: LogShipping,
  firewall: Firewall,
): Promise<Supervisor> {
  const supervisor = await startServices(host.config, { ...host, keptLines, firewall }, host.scope)
  writer.followServices(supervisor, host.scope)
  return supervisor
}
