import { createHash } from 'node:crypto'
import { formatAddress, groupBy } from '../../../base/tools/index.ts'
import type { Decided, ObservedServer, Server } from '../../pool/index.ts'
import { type Attachments, parseEntries } from '../file/attachments.ts'
import {
  backendOf,
  nameIn,
  serverLines,
  type ServerLine,
  type Structure,
  withDisabledServers,
} from '../file/config-structure.ts'
import { mapEntriesIn, mapFilesOf } from '../file/name-maps.ts'
import { type RuntimeCommand, commandLine, payloadOf } from '../runtime/commands.ts'
import type { Layout, ServerFinder, ServerOnLine } from './layout.ts'
import {
  serversToDisableInFile,
  type Plan,
  plan,
  renamedServers,
  type Running,
  type ServerTarget,
  type Wanted,
} from './plan.ts'

/** HAProxy and its files at one moment. */
export interface Observation extends Running {
  /** Undefined if HAProxy does not run. */
  readonly workerPid: number | undefined
  readonly servers: ReadonlyMap<string, ObservedServer>
  /** HAProxy's file on the disk. Undefined if it is gone or cannot be read. */
  readonly file: string | undefined
  /** Maps, ACLs and certificates that HAProxy should have. Empty if they are not checked now. */
  readonly wantedAttachments: Attachments
}

const COMPARED_FIELDS = ['ip', 'port', 'weight', 'admin', 'isUp'] as const

/** Tells whether two observations of HAProxy are equal in everything that a plan depends on. */
export function isSameHaproxy(before: Observation | undefined, now: Observation): boolean {
  if (before === undefined || before.workerPid !== now.workerPid || before.file !== now.file)
    return false
  if (now.wantedAttachments.size > 0) return false // only `plan` can compare them
  if (before.servers === now.servers) return true
  if (before.servers.size !== now.servers.size) return false
  for (const [key, server] of now.servers) {
    const old = before.servers.get(key)
    if (old !== server && COMPARED_FIELDS.some(field => old?.[field] !== server[field])) return false
  }
  return true
}

/** A change of HAProxy: the new file, and the plan that activates the change. */
export interface Change {
  /** The rendered template. */
  readonly text: string
  /** The new content of HAProxy's file. It is `text`, with `disabled` added to servers that are down. */
  readonly file: string
  readonly wanted: Wanted
  readonly plan: Plan
  /** The servers of this balancer's pools, with the decisions about them. */
  readonly servers: readonly Readonly<Server>[]
  /** Servers that no longer belong to a pool. HAProxy may still have them. */
  readonly removed: readonly Readonly<Server>[]
}

/** Plans the smallest change. `reloadReasons` force a reload. @throws TemplateError */
export function planFor(
  observed: Observation,
  decided: Pick<Decided, 'servers' | 'removed'>,
  layout: Layout,
  reloadReasons: readonly string[] = [],
): Change {
  const { removed } = decided
  const servers = layout.inOwnPools(decided.servers)
  const { text, structure: config } = layout.renderFile(servers)
  const targets = targetsOf(config, layout.serverFinder(servers))
  addRemoved(targets, observed, removed, layout)
  const wanted: Wanted = {
    config,
    servers: targets,
    attachments: withMapsOf(text, observed.wantedAttachments, layout),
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

/** Replaces the content of Muster's own maps by their entries in the new file. */
function withMapsOf(text: string, attachments: Attachments, { config }: Layout): Attachments {
  if (attachments.size === 0) return attachments
  const wanted = new Map(attachments)
  for (const [path, entries] of mapFilesOf(mapEntriesIn(text), config)) {
    const map = wanted.has(path) ? parseEntries('map', entries) : undefined
    if (map !== undefined) wanted.set(path, map)
  }
  return wanted
}

/**
 * Plans the part of a change that needs no reload. It covers only the servers that HAProxy already has,
 * and that keep their names.
 */
export function planWithoutReload({ wanted }: Change, observed: Observation): Plan {
  const { servers, loaded } = observed
  const renamed = renamedServers(observed, wanted)
  const keepsName = ([key]: [string, unknown]) => servers.has(key) && !renamed.has(key)
  const targets = new Map([...wanted.servers].filter(keepsName))
  return plan({ loaded, servers }, { config: loaded, servers: targets })
}

/** Plans the commands for the slots in some backends of the built-in template. It renders nothing. */
export function planForSlots(
  running: Running,
  { servers }: Pick<Decided, 'servers'>,
  layout: Layout,
): Plan {
  const findServer = layout.serverFinder(servers)
  const targets = new Map<string, ServerTarget>()
  for (const { title, servers: lines } of running.loaded) {
    const findInBackend = findServer(nameIn(title))
    for (const line of lines) {
      const server = findInBackend(line)
      if (server === 'unmanaged' || !running.servers.has(line.key)) continue
      const next =
        server === 'free'
          ? line
          : { ...line, ip: server.wanted.ip, port: server.wanted.port, weight: server.weight }
      targets.set(line.key, targetOf(next, server))
    }
  }
  return plan(running, { config: running.loaded, servers: targets })
}

export function commandsOf(planned: Plan): readonly RuntimeCommand[] {
  if (planned.kind === 'nothing') return []
  return [...planned.out, ...planned.after]
}

export function linesOf(planned: Plan): string[] {
  return commandsOf(planned).map(commandLine)
}

/** Hashes a change. The same id means the same file and the same commands. */
export function idOf({ text, plan: planned }: Change): string {
  const reasons = planned.kind === 'reload' ? planned.reasons : []
  const commands = commandsOf(planned).map(command => [commandLine(command), payloadOf(command) ?? ''])
  const all = JSON.stringify([text, planned.kind, reasons, commands])
  return createHash('sha256').update(all).digest('hex').slice(0, 12)
}

/**
 * Returns the commands that mark servers as down again after a reload. A new worker first assumes that
 * all servers are up.
 */
export function healthDownCommands(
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

function targetsOf(structure: Structure, findServer: ServerFinder): Map<string, ServerTarget> {
  const targets = new Map<string, ServerTarget>()
  for (const { title, servers } of structure) {
    const findInBackend = findServer(nameIn(title))
    for (const line of servers) targets.set(line.key, targetOf(line, findInBackend(line)))
  }
  const conditional = structure.flatMap(({ conditionalServers }) => conditionalServers)
  for (const [key, lines] of groupBy(conditional, line => line.key)) {
    if (targets.has(key)) continue // the server's line without a condition decides
    const findInBackend = findServer(backendOf(key))
    const target = commonTarget(lines.map(line => targetOf(line, findInBackend(line))))
    if (target !== undefined) targets.set(key, target)
  }
  return targets
}

/**
 * Returns the target of a server that has only conditional lines (`.if`). Only HAProxy knows
 * which line is active, so the target sets the state, but no settings.
 * @returns undefined if the lines are for different servers, a free slot or a user's own server
 */
function commonTarget([first, ...others]: readonly ServerTarget[]): ServerTarget | undefined {
  const isSame = others.every(
    ({ ip, port, admin }) => ip === first?.ip && port === first?.port && admin === first?.admin,
  )
  if (!isSame || first?.admin === undefined || first.owner !== 'muster') return undefined
  return { ...first, ...SETTINGS_STAY, isConditional: true }
}

/**
 * Values for a `ServerTarget` that leave all settings of the server unchanged. The address stays, too,
 * because requests to that address may still be running.
 */
const SETTINGS_STAY = { ip: undefined, port: undefined, weight: undefined, maxconn: undefined }

function targetOf(line: ServerLine, server: ServerOnLine): ServerTarget {
  const { ip, port, weight, maxconn } = line
  if (server === 'unmanaged') {
    const fixedWeight = line.agentChecked ? undefined : weight // `agent-check` changes the weight
    return { ip, port, weight: fixedWeight, maxconn, admin: undefined, owner: 'user' }
  }
  const isTracking = line.track !== undefined // then its state follows another server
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
  const state = isEntering ? 'drain' : targetState // a drained server gets checks, but no traffic
  const startsDown = !server.isProven || server.checksFail
  const admin = isTracking ? undefined : state
  if (isEntering) {
    const { wanted } = server // not from `line`, which is still a free slot in the file
    return { ip: wanted.ip, port: wanted.port, weight: server.weight, maxconn, admin, startsDown }
  }
  const isDraining = targetState === 'drain' // then `weight` is 0, which must not be sent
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
 * Adds targets for the servers that were removed from their pool, but that HAProxy still has.
 * - If the new file lacks the server, it goes into maintenance.
 * - If the server has a fixed line in the user's template, and its member has left, HAProxy's checks
 *   decide whether it gets traffic.
 */
function addRemoved(
  targets: Map<string, ServerTarget>,
  { servers, loaded }: Observation,
  removed: readonly Readonly<Server>[],
  layout: Layout,
): void {
  if (removed.length === 0) return
  const addressesOf = ({ endpoint, wanted }: Server) => [endpoint, `${wanted.pool} ${wanted.ip}`]
  const endpoints = new Set(removed.flatMap(addressesOf))
  const withdrawn = removed.filter(({ liveness }) => liveness === 'withdrawn') // they may just be stopping
  const stopping = new Set(withdrawn.flatMap(addressesOf))
  const lines = serverLines(loaded)
  for (const [key, server] of servers) {
    const line = lines.get(key)
    const address =
      line?.ipWithoutPort === undefined
        ? formatAddress(server)
        : `${layout.staticServers()?.poolOf(backendOf(key))} ${line.ipWithoutPort}`
    if (line?.track !== undefined || !endpoints.has(address)) continue
    const target = targets.get(key)
    if (target === undefined) targets.set(key, { ...SETTINGS_STAY, admin: 'maint' })
    if (target?.owner !== 'user' || server.admin === 'ready') continue
    // Sticky clients still reach a drained server, so its member would wait for them.
    if (stopping.has(address)) targets.set(key, { ...target, admin: 'maint' })
    // Without a check, HAProxy would send requests to a server that may have stopped.
    else if (line?.checked === true && !line.disabled)
      targets.set(key, { ...target, admin: 'ready', startsDown: true })
  }
}
