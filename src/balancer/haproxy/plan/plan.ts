import { formatAddress } from '../../../base/tools/index.ts'
import { planAttachmentChanges, type Attachments } from '../file/attachments.ts'
import {
  backendOf,
  cookieKeys,
  type ServerLine,
  serverLines,
  type ConfigStructure,
} from '../file/config-structure.ts'
import { listStructuralDifferences } from '../file/structural-differences.ts'
import type { AdminState, ObservedServer } from '../../pool/index.ts'
import type { RuntimeCommand } from '../runtime/commands.ts'

/** A server's current state in the running HAProxy. */
export type LiveServer = Pick<ObservedServer, 'ip' | 'port' | 'weight' | 'admin'> & {
  /** The server's connection limit. Undefined if it is the same as in the loaded configuration. */
  readonly maxconn?: number | undefined
  /** True if the server's checks pass. */
  readonly isUp?: boolean
}

/** The desired state of a server. A field that is undefined is left unchanged in HAProxy. */
export interface ServerTarget {
  readonly ip: string | undefined
  readonly port: number | undefined
  readonly weight: number | undefined
  readonly maxconn: number | undefined
  /**
   * The administrative state. Undefined if the server follows another server's state (`track`), or if
   * the user wrote its `server` line.
   */
  readonly admin: AdminState | undefined
  /**
   * If true, the server is marked as down when it leaves maintenance, and stays down until it passes a
   * health check. For a server whose line the user wrote, this also applies when a drain ends.
   */
  readonly startsDown?: boolean
  /** Who manages the server's line in the configuration file. Undefined for a free slot. */
  readonly owner?: 'muster' | 'user'
  /** True if the server's line is inside an `.if` block, so the server may not exist in HAProxy. */
  readonly isConditional?: boolean
}

/** The state of a running HAProxy. */
export interface RunningHaproxyState {
  /** The configuration that the worker has loaded. */
  readonly loaded: ConfigStructure
  /** The servers that HAProxy has, by `backend/server`. */
  readonly servers: ReadonlyMap<string, LiveServer>
  /** The content of maps, ACLs and certificates. */
  readonly attachments?: Attachments
  /**
   * False if the runtime socket accepts only single-line commands, which means that certificates can't
   * be sent through it.
   */
  readonly takesPayload?: boolean
}

export interface DesiredHaproxyState {
  readonly config: ConfigStructure
  /** The servers that HAProxy should have, by `backend/server`. */
  readonly servers: ReadonlyMap<string, ServerTarget>
  readonly attachments?: Attachments
}

/**
 * The smallest change that brings HAProxy to the desired state: runtime commands, plus a reload if
 * commands aren't enough.
 * - `out`: the commands that take servers out of rotation. They are sent first, before any reload.
 * - `after`: the remaining commands. They are sent after `out`, and after the reload if there is one.
 */
export type Plan =
  | { readonly kind: 'nothing' }
  | {
      readonly kind: 'runtime'
      readonly out: readonly RuntimeCommand[]
      readonly after: readonly RuntimeCommand[]
    }
  | ReloadPlan

export interface ReloadPlan {
  readonly kind: 'reload'
  readonly reasons: readonly string[]
  readonly out: readonly RuntimeCommand[]
  readonly after: readonly RuntimeCommand[]
}

/** The maximum number of changed `server` lines that are listed as reasons for a reload. */
const LINE_REASONS_MAX = 5

/**
 * Plans the smallest change that brings HAProxy from `running` to `wanted`.
 * @param reloadReasons If not empty, forces a reload for these reasons.
 */
export function plan(
  running: RunningHaproxyState,
  wanted: DesiredHaproxyState,
  reloadReasons: readonly string[] = [],
): Plan {
  const { attachments = new Map(), takesPayload } = running
  const attached = planAttachmentChanges(attachments, wanted.attachments ?? new Map(), takesPayload)
  const reasons = [
    ...reloadReasons,
    ...listStructuralDifferences(running.loaded, wanted.config),
    ...describeChangedLines(running.loaded, wanted),
    ...attached.reasons,
  ]
  const phases: Phases = { out: [], settings: [], states: [] }
  const loadedMaxconn = (server: string) => serverLines(running.loaded).get(server)?.maxconn
  for (const [server, target] of wanted.servers) {
    const live = running.servers.get(server)
    if (live !== undefined && target.maxconn === undefined) planServer(server, live, target, phases)
    else if (live !== undefined)
      planServer(server, { ...live, maxconn: live.maxconn ?? loadedMaxconn(server) }, target, phases)
    else if (target.isConditional !== true && reasons.length === 0)
      reasons.push(`server ${server}: in the file, but unknown to HAProxy`)
  }
  const { out, settings, states } = phases
  if (reasons.length > 0) {
    const renamed = findRenamedServers(running, wanted)
    const outNow = out.filter(command => !('server' in command && renamed.has(command.server)))
    return { kind: 'reload', reasons, out: outNow, after: planCommandsAfterReload(running, wanted) }
  }
  const keyCommands = planCookieKeyChanges(running.loaded, wanted.config)
  const after = [...attached.commands, ...keyCommands, ...settings, ...states]
  if (out.length + after.length === 0) return { kind: 'nothing' }
  return { kind: 'runtime', out, after }
}

/**
 * Finds the servers that a reload will rename, for example because their member now has a second
 * server. These servers must stay in rotation under their old name until the reload.
 */
export function findRenamedServers(
  { servers }: RunningHaproxyState,
  wanted: DesiredHaproxyState,
): ReadonlySet<string> {
  const isNew = ([server, { admin = 'ready' }]: [string, ServerTarget]) =>
    admin === 'ready' && !servers.has(server)
  const endpoints = new Set([...wanted.servers].filter(isNew).map(entry => endpointKey(...entry)))
  const isRenamed = ([server, live]: [string, LiveServer]) => endpoints.has(endpointKey(server, live))
  return new Set([...servers].filter(isRenamed).map(([server]) => server))
}

/** Describes the changes to `server` lines that can only take effect through a reload. */
function describeChangedLines(
  loaded: ConfigStructure,
  { config, servers }: DesiredHaproxyState,
): string[] {
  if (loaded === config) return []
  const reasons: string[] = []
  const before = serverLines(loaded)
  const changed = config.flatMap((section, at) =>
    section.servers.filter((line, index) => line !== loaded[at]?.servers[index]),
  )
  for (const line of changed) {
    const server = line.key
    const old = before.get(server)
    const owner = servers.get(server)?.owner
    if (old === undefined || old === line || owner === undefined) continue
    const setting = findSettingNeedingReload(old, line, owner)
    if (setting !== undefined) reasons.push(`server ${server}: ${setting} changed`)
    if (reasons.length === LINE_REASONS_MAX) break
  }
  return reasons
}

/**
 * Returns the name of a setting that differs between the two lines and can only be changed by a reload,
 * or undefined if there is none.
 */
function findSettingNeedingReload(
  old: ServerLine,
  line: ServerLine,
  owner: 'muster' | 'user',
): string | undefined {
  const isWeightRemoved = old.weight !== undefined && line.weight === undefined
  // No runtime command can remove a weight.
  if (owner === 'muster') return isWeightRemoved ? 'weight' : undefined
  // For a server that the user manages, changing `disabled` requires a reload. So does adding or
  // removing a weight, or changing the weight of a server with an `agent-check`.
  if (old.disabled !== line.disabled) return 'disabled'
  const isWeightAdded = old.weight === undefined && line.weight !== undefined
  const isAgentWeightChanged = line.agentChecked && old.weight !== line.weight
  return isWeightRemoved || isWeightAdded || isAgentWeightChanged ? 'weight' : undefined
}

/**
 * Returns the commands that update changed dynamic cookie keys. Adding or removing a key isn't handled
 * here, because that requires a reload.
 */
function planCookieKeyChanges(loaded: ConfigStructure, wanted: ConfigStructure): RuntimeCommand[] {
  const before = cookieKeys(loaded)
  return [...cookieKeys(wanted)]
    .filter(([backend, key]) => before.has(backend) && before.get(backend) !== key)
    .map(([backend, key]) => ({ kind: 'cookie-key', backend, key }))
}

/**
 * Finds the servers that are down and must be marked `disabled` in the configuration file. Otherwise a
 * new HAProxy worker would assume that they are up, and `leastconn` would even prefer them because they
 * have no connections. After the reload, Muster enables these servers and marks them as down. A server
 * is only listed if another server in its backend is up.
 * @returns Server keys such as `web/slot1`, in the order of the file.
 */
export function serversToDisableInFile(
  running: RunningHaproxyState,
  wanted: DesiredHaproxyState,
): string[] {
  const down = findDownServers(running, wanted)
  if (down.size === 0) return []
  const upEndpoints = listReadyEndpoints(running, ({ isUp }) => isUp !== false)
  const servingBackends = new Set<string>()
  for (const [server, line] of serverLines(wanted.config)) {
    const shouldServe = !line.disabled && (wanted.servers.get(server)?.admin ?? 'ready') === 'ready'
    if (shouldServe && !down.has(server) && upEndpoints.has(endpointKey(server, line)))
      servingBackends.add(backendOf(server))
  }
  const musterEnables = (server: string) => {
    const target = wanted.servers.get(server)
    return target?.admin === 'ready' && target.owner !== 'user'
  }
  return [...down].filter(server => musterEnables(server) && servingBackends.has(backendOf(server)))
}

/** Finds the servers that should be in rotation, but must pass a health check first. */
function findDownServers(running: RunningHaproxyState, wanted: DesiredHaproxyState): Set<string> {
  const down = new Set<string>()
  const downEndpoints = listReadyEndpoints(running, ({ isUp }) => isUp === false)
  for (const [server, target] of wanted.servers) {
    if (target.startsDown !== true && downEndpoints.size === 0) continue
    const line = serverLines(wanted.config).get(server)
    if (line === undefined || line.disabled || line.track !== undefined || !line.checked) continue
    if ((target.admin ?? 'ready') !== 'ready') continue
    if (target.startsDown === true || downEndpoints.has(endpointKey(server, line))) down.add(server)
  }
  return down
}

/**
 * Returns the commands to send to a new HAProxy worker right after it has loaded the configuration
 * file.
 */
function planCommandsAfterReload(
  running: RunningHaproxyState,
  wanted: DesiredHaproxyState,
): RuntimeCommand[] {
  const phases: Phases = { out: [], settings: [], states: [] }
  const healthCommands: RuntimeCommand[] = []
  const down = findDownServers(running, wanted)
  // Muster marked these servers as `disabled` in the file so that the new worker wouldn't assume that
  // they are up. They now have to be enabled and marked as down, so that health checks can bring them
  // back.
  const disabledByMuster = new Set(serversToDisableInFile(running, wanted))
  for (const [server, line] of serverLines(wanted.config)) {
    const target = wanted.servers.get(server)
    const { ip, port, weight = 1, maxconn } = line
    if (target === undefined || ip === undefined || port === undefined) continue
    const isDisabledByMuster = disabledByMuster.has(server)
    const admin = isDisabledByMuster || line.disabled ? 'maint' : 'ready'
    const live = { ip, port, weight, maxconn, admin } as const
    planServer(server, live, isDisabledByMuster ? { ...target, startsDown: true } : target, phases)
    if (down.has(server) && !isDisabledByMuster) healthCommands.push({ kind: 'health-down', server })
  }
  return [...phases.out, ...phases.settings, ...phases.states, ...healthCommands]
}

/**
 * Returns the endpoints of the `ready` servers for which `matches` is true, in the form
 * `web 10.0.0.2:3000`. Endpoints are used instead of server names, because a new template may change
 * the names.
 */
function listReadyEndpoints(
  { servers }: RunningHaproxyState,
  matches: (server: LiveServer) => boolean,
): Set<string> {
  const endpoints = new Set<string>()
  for (const [server, live] of servers)
    if (live.admin === 'ready' && matches(live)) endpoints.add(endpointKey(server, live))
  return endpoints
}

function endpointKey(server: string, { ip = '', port = 0 }: Pick<ServerTarget, 'ip' | 'port'>): string {
  return `${backendOf(server)} ${formatAddress({ ip, port })}`
}

/**
 * Runtime commands, grouped in the order in which they are sent. `out` holds the commands that take
 * servers out of rotation.
 */
interface Phases {
  readonly out: RuntimeCommand[]
  /** Commands that set addresses, weights and connection limits. */
  readonly settings: RuntimeCommand[]
  readonly states: RuntimeCommand[]
}

/**
 * Adds the commands for one server to `phases`. A member's server is put into maintenance before its
 * address is changed, because changing the address under traffic makes HAProxy respond with 503 (issue
 * 825 of kubernetes-ingress).
 */
function planServer(server: string, live: LiveServer, target: ServerTarget, phases: Phases): void {
  const { ip, port, weight, maxconn, admin, startsDown, owner } = target
  const isMoved = ip !== undefined && port !== undefined && (live.ip !== ip || live.port !== port)
  const entersMaintenance = isMoved && admin !== undefined && live.admin !== 'maint'
  if (entersMaintenance) phases.out.push({ kind: 'state', server, to: 'maint' })
  const from = entersMaintenance ? 'maint' : live.admin
  if (admin !== undefined && admin !== from) {
    const takesOut = admin === 'maint' || (admin === 'drain' && from === 'ready')
    const phase = takesOut ? phases.out : phases.states
    phase.push({ kind: 'state', server, to: admin })
    if (admin === 'ready' && (from === 'maint' || owner === 'user') && startsDown === true)
      phases.states.push({ kind: 'health-down', server })
  }
  if (isMoved) phases.settings.push({ kind: 'addr', server, ip, port })
  if (weight !== undefined && weight !== live.weight)
    phases.settings.push({ kind: 'weight', server, to: weight })
  if (maxconn !== undefined && live.maxconn !== undefined && maxconn !== live.maxconn)
    phases.settings.push({ kind: 'maxconn', server, to: maxconn })
}
