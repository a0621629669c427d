import { createHash } from 'node:crypto'
import { formatAddress } from '../../../base/tools/index.ts'
import type { ServerDecisions, ObservedServer, Server } from '../../pool/index.ts'
import { type Attachments, parseEntries } from '../file/attachments.ts'
import {
  backendOf,
  sectionName,
  serverLines,
  type ServerLine,
  type ConfigStructure,
  withDisabledServers,
} from '../file/config-structure.ts'
import { extractMapEntries, buildMapFiles } from '../file/domain-maps.ts'
import { type RuntimeCommand, formatCommand, payloadOf } from '../runtime/commands.ts'
import type { ServerLayout, ServerFinder, ServerOnLine } from './layout.ts'
import {
  serversToDisableInFile,
  type Plan,
  plan,
  findRenamedServers,
  type RunningHaproxyState,
  type ServerTarget,
  type DesiredHaproxyState,
} from './plan.ts'

/** The observed state of the running HAProxy and its files. */
export interface Observation extends RunningHaproxyState {
  /** The PID of HAProxy's worker process, or undefined if HAProxy isn't running. */
  readonly workerPid: number | undefined
  readonly servers: ReadonlyMap<string, ObservedServer>
  /**
   * The contents of HAProxy's configuration file on disk, or undefined if the file is missing or
   * unreadable.
   */
  readonly file: string | undefined
  /**
   * The maps, ACLs and certificates that HAProxy should have. Empty if they aren't being checked in
   * this pass.
   */
  readonly wantedAttachments: Attachments
}

const COMPARED_FIELDS = ['ip', 'port', 'weight', 'admin', 'isUp'] as const

/** Returns true if two observations of HAProxy agree on everything that a plan depends on. */
export function isHaproxyStateUnchanged(before: Observation | undefined, now: Observation): boolean {
  if (before === undefined || before.workerPid !== now.workerPid || before.file !== now.file)
    return false
  // Maps, ACLs and certificates aren't compared here, so assume that they changed.
  if (now.wantedAttachments.size > 0) return false
  if (before.servers.size !== now.servers.size) return false
  for (const [key, server] of now.servers) {
    const old = before.servers.get(key)
    if (old !== server && COMPARED_FIELDS.some(field => old?.[field] !== server[field])) return false
  }
  return true
}

/** A change to HAProxy: the new configuration file, and the plan that puts it into effect. */
export interface HaproxyChange {
  /** The rendered template. */
  readonly text: string
  /**
   * The new contents of HAProxy's configuration file. This is `text`, with `disabled` added to the
   * servers that are down.
   */
  readonly file: string
  readonly wanted: DesiredHaproxyState
  readonly plan: Plan
  /** The servers in this load balancer's pools, each with the decision about its state. */
  readonly servers: readonly Readonly<Server>[]
  /** Servers that no longer belong to a pool. HAProxy may still have them. */
  readonly removed: readonly Readonly<Server>[]
}

/**
 * Renders the configuration file, and plans the smallest change that brings HAProxy to the decided
 * state.
 * @param reloadReasons If not empty, forces a reload for these reasons.
 * @throws TemplateError
 */
export function planChange(
  observed: Observation,
  decided: Pick<ServerDecisions, 'servers' | 'removed'>,
  layout: ServerLayout,
  reloadReasons: readonly string[] = [],
): HaproxyChange {
  const { removed } = decided
  const servers = layout.filterByConfiguredPools(decided.servers)
  const { text, structure: config } = layout.renderFile(servers)
  const targets = buildServerTargets(config, layout.createServerFinder(servers))
  addTargetsForRemovedServers(targets, observed, removed, layout)
  const wanted: DesiredHaproxyState = {
    config,
    servers: targets,
    attachments: withRenderedMaps(text, observed.wantedAttachments, layout),
  }
  return {
    text,
    file: withDisabledServers(text, serversToDisableInFile(observed, wanted)),
    wanted,
    plan:
      observed.workerPid === undefined ? { kind: 'nothing' } : plan(observed, wanted, reloadReasons),
    servers,
    removed,
  }
}

/**
 * Returns `attachments`, with the contents of each Muster-generated map replaced by the map entries in
 * `text`, the newly rendered configuration.
 */
function withRenderedMaps(
  text: string,
  attachments: Attachments,
  { config }: ServerLayout,
): Attachments {
  if (attachments.size === 0) return attachments
  const wanted = new Map(attachments)
  for (const [path, entries] of buildMapFiles(extractMapEntries(text), config)) {
    const map = wanted.has(path) ? parseEntries('map', entries) : undefined
    if (map !== undefined) wanted.set(path, map)
  }
  return wanted
}

/**
 * Plans the part of a change that can be applied without a reload. The plan covers only the servers
 * that HAProxy already has and that aren't renamed.
 */
export function planWithoutReload({ wanted }: HaproxyChange, observed: Observation): Plan {
  const { servers, loaded } = observed
  const renamed = findRenamedServers(observed, wanted)
  const keepsName = ([key]: [string, unknown]) => servers.has(key) && !renamed.has(key)
  const targets = new Map([...wanted.servers].filter(keepsName))
  return plan({ loaded, servers }, { config: loaded, servers: targets })
}

/**
 * Plans the runtime commands that update the slots of the backends in `running`, without rendering the
 * configuration file. Intended for the built-in template.
 */
export function planSlotUpdates(
  running: RunningHaproxyState,
  { servers }: Pick<ServerDecisions, 'servers'>,
  layout: ServerLayout,
): Plan {
  const findServer = layout.createServerFinder(servers)
  const targets = new Map<string, ServerTarget>()
  for (const { title, servers: lines } of running.loaded) {
    const findInBackend = findServer(sectionName(title))
    for (const line of lines) {
      const server = findInBackend(line)
      if (server === 'unmanaged' || !running.servers.has(line.key)) continue
      const next =
        server === 'free'
          ? line
          : { ...line, ip: server.wanted.ip, port: server.wanted.port, weight: server.weight }
      targets.set(line.key, buildServerTarget(next, server))
    }
  }
  return plan(running, { config: running.loaded, servers: targets })
}

export function listPlannedCommands(planned: Plan): readonly RuntimeCommand[] {
  if (planned.kind === 'nothing') return []
  return [...planned.out, ...planned.after]
}

export function formatPlannedCommands(planned: Plan): string[] {
  return listPlannedCommands(planned).map(formatCommand)
}

/**
 * Returns a short hash that identifies a change. Two changes have the same ID if they have the same
 * file and the same commands.
 */
export function computeChangeId({ text, plan: planned }: HaproxyChange): string {
  const reasons = planned.kind === 'reload' ? planned.reasons : []
  const commands = listPlannedCommands(planned).map(command => [
    formatCommand(command),
    payloadOf(command) ?? '',
  ])
  const all = JSON.stringify([text, planned.kind, reasons, commands])
  return createHash('sha256').update(all).digest('hex').slice(0, 12)
}

/**
 * Returns the commands that mark servers as down again after a reload, because a new HAProxy worker
 * initially assumes that all servers are up.
 */
export function buildMarkDownAgainCommands(
  before: Observation,
  { servers, loaded }: Observation,
): RuntimeCommand[] {
  const lines = serverLines(loaded)
  return [...before.servers].flatMap(([server, old]): RuntimeCommand[] => {
    const now = servers.get(server)
    const wasDown = !old.isUp && old.admin === 'ready' && lines.get(server)?.checked === true
    const isUnchanged = now?.ip === old.ip && now.port === old.port && now.admin === old.admin
    return wasDown && isUnchanged ? [{ kind: 'health-down', server }] : []
  })
}

function buildServerTargets(
  structure: ConfigStructure,
  findServer: ServerFinder,
): Map<string, ServerTarget> {
  const targets = new Map<string, ServerTarget>()
  for (const { title, servers } of structure) {
    const findInBackend = findServer(sectionName(title))
    for (const line of servers) targets.set(line.key, buildServerTarget(line, findInBackend(line)))
  }
  const conditional = structure.flatMap(({ conditionalServers }) => conditionalServers)
  for (const [key, lines] of Map.groupBy(conditional, line => line.key)) {
    // A line outside any `.if` takes precedence over the server's lines inside one.
    if (targets.has(key)) continue
    const findInBackend = findServer(backendOf(key))
    const target = mergeConditionalTargets(
      lines.map(line => buildServerTarget(line, findInBackend(line))),
    )
    if (target !== undefined) targets.set(key, target)
  }
  return targets
}

/**
 * Returns the desired state of a server that appears only inside `.if` blocks. The result sets the
 * server's administrative state but none of its settings, because only HAProxy knows which of the lines
 * is active.
 * @returns undefined if the lines describe different servers, a free slot, or a server that the user
 *   manages.
 */
function mergeConditionalTargets([first, ...others]: readonly ServerTarget[]):
  | ServerTarget
  | undefined {
  const isSame = others.every(
    ({ ip, port, admin }) => ip === first?.ip && port === first?.port && admin === first?.admin,
  )
  if (!isSame || first?.admin === undefined || first.owner !== 'muster') return undefined
  return { ...first, ...UNCHANGED_SETTINGS, isConditional: true }
}

/**
 * Values for a `ServerTarget` that leave all of the server's settings unchanged. That includes the
 * address, because requests to it may still be in progress.
 */
const UNCHANGED_SETTINGS = { ip: undefined, port: undefined, weight: undefined, maxconn: undefined }

function buildServerTarget(line: ServerLine, server: ServerOnLine): ServerTarget {
  const { ip, port, weight, maxconn } = line
  if (server === 'unmanaged') {
    // Leave the weight alone if `agent-check` controls it.
    const fixedWeight = line.agentChecked ? undefined : weight
    return { ip, port, weight: fixedWeight, maxconn, admin: undefined, owner: 'user' }
  }
  const isTracking = line.track !== undefined // With `track`, the server's state follows another server.
  if (server === 'free')
    return {
      ip: undefined,
      port: undefined,
      weight: undefined,
      maxconn,
      admin: isTracking ? undefined : 'maint',
    }
  const { targetState } = server.decision
  const isEntering = targetState === 'entering'
  // Put a new server that hasn't passed a probe into the `drain` state, in which it gets health checks
  // but no traffic.
  const state = isEntering ? 'drain' : targetState
  const startsDown = !server.isProven || server.checksFail
  const admin = isTracking ? undefined : state
  if (isEntering) {
    const { wanted } = server // `line` can't be used here, because it still describes a free slot.
    return { ip: wanted.ip, port: wanted.port, weight: server.weight, maxconn, admin, startsDown }
  }
  // The configuration file gives a draining server a `weight` of 0. The running HAProxy uses the
  // `drain` state instead, so leave the server's weight unchanged there.
  const isDraining = targetState === 'drain'
  return {
    ip,
    port,
    weight: isDraining ? undefined : weight,
    maxconn,
    admin,
    startsDown,
    owner: 'muster',
  }
}

/**
 * Sets the target state of the servers that were removed from their pool but still exist in HAProxy.
 * - A server that isn't in the new configuration file is put into maintenance.
 * - If the server is hard-coded in the user's template and its member has left, HAProxy's health checks
 *   decide whether it gets traffic.
 */
function addTargetsForRemovedServers(
  targets: Map<string, ServerTarget>,
  { servers, loaded }: Observation,
  removed: readonly Readonly<Server>[],
  layout: ServerLayout,
): void {
  if (removed.length === 0) return
  const toAddressKeys = ({ endpoint, wanted }: Server) => [endpoint, `${wanted.pool} ${wanted.ip}`]
  const endpoints = new Set(removed.flatMap(toAddressKeys))
  // A server is `withdrawn` if its member is alive but no longer announces it. Such a server may still
  // be shutting down.
  const withdrawn = removed.filter(({ liveness }) => liveness === 'withdrawn')
  const stopping = new Set(withdrawn.flatMap(toAddressKeys))
  const lines = serverLines(loaded)
  for (const [key, server] of servers) {
    const line = lines.get(key)
    const address =
      line?.ipWithoutPort === undefined
        ? formatAddress(server)
        : `${layout.staticServers()?.poolOf(backendOf(key))} ${line.ipWithoutPort}`
    if (line?.track !== undefined || !endpoints.has(address)) continue
    const target = targets.get(key)
    if (target === undefined) targets.set(key, { ...UNCHANGED_SETTINGS, admin: 'maint' })
    if (target?.owner !== 'user' || server.admin === 'ready') continue
    // Use `maint` rather than `drain`. Clients with sticky sessions still reach a drained server, so
    // the stopping member would keep waiting for them.
    if (stopping.has(address)) targets.set(key, { ...target, admin: 'maint' })
    // Put the server back into rotation only if it has a health check. Otherwise HAProxy would send
    // requests to a server that may have stopped.
    else if (line?.checked === true && !line.disabled)
      targets.set(key, { ...target, admin: 'ready', startsDown: true })
  }
}
