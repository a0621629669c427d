import { formatAddress } from '../../../base/tools/index.ts'
import { EXTRA_SETTING } from '../config/config.ts'
import {
  type ObservedServer,
  type TemplateServer,
  findRefusalReason,
  SERVER_NAME,
  type ServerTable,
} from '../../pool/index.ts'
import { type ServerLine, serverLines, type ConfigStructure } from '../file/config-structure.ts'
import type { ServerLayout } from '../plan/layout.ts'

interface AdoptionContext {
  readonly table: ServerTable
  readonly layout: ServerLayout
  readonly nowMs: number
}

/** The state that the previous agent on this node left behind. */
export interface PreviousAgentState {
  /**
   * The contents of HAProxy's configuration file. A comment at the end of each `server` line contains
   * the member's name.
   */
  readonly text: string
  /**
   * The configuration that HAProxy has loaded or, if that is unknown, the configuration in the file.
   */
  readonly loaded: ConfigStructure
  /**
   * The servers of the running HAProxy, keyed by `backend/server`. Undefined if HAProxy isn't running.
   */
  readonly servers: ReadonlyMap<string, ObservedServer> | undefined
  /**
   * The servers that the previous agent saved, not yet validated. An agent only saves its servers if it
   * uses a custom template.
   */
  readonly savedServers: readonly unknown[] | undefined
}

/**
 * Adds the servers that the previous agent left in HAProxy, or in its configuration file, to the server
 * table.
 */
export function adoptServers(
  context: AdoptionContext,
  { text, loaded, servers, savedServers = [] }: PreviousAgentState,
): void {
  const members = parseMemberNames(text)
  const lines = serverLines(loaded)
  if (context.layout.identifiesMembers)
    for (const key of (servers ?? lines).keys())
      adoptServer(context, key, lines.get(key), members.get(key), servers?.get(key))
  for (const server of savedServers) adoptSavedServer(context, server)
}

/**
 * Adds one of the previous agent's servers to the server table, and records its slot.
 * @param key The server's name, as `backend/server`.
 * @param observed Undefined if HAProxy isn't running.
 */
function adoptServer(
  { table, layout, nowMs }: AdoptionContext,
  key: string,
  line: ServerLine | undefined,
  member: string | undefined,
  observed: ObservedServer | undefined,
): void {
  const [pool = '', server = ''] = key.split('/')
  const tracksAnotherServer = line?.track !== undefined
  const isUserDefined = member?.startsWith(EXTRA_SETTING) === true
  if (!layout.hasPool(pool) || tracksAnotherServer || isUserDefined) return
  layout.adoptSlot(pool, server, undefined) // record the slot as free until a server is found in it
  const { ip, port } = observed ?? line ?? {}
  if (ip === undefined || port === undefined || port < 1) return
  // A `disabled` server line is a free slot, unless it names a member. If it does, it was disabled
  // because that member's server was down.
  const isFreeLine =
    (layout.usesSlots || !layout.hasUserTemplate) && line?.disabled === true && member === undefined
  const isFree = observed === undefined ? isFreeLine : observed.admin === 'maint'
  const name = member ?? server
  if (isFree || !SERVER_NAME.test(name)) return
  const isDrained = observed?.admin === 'drain' || line?.weight === 0
  const weight = isDrained ? 1 : (observed?.weight ?? line?.weight ?? 1) // a drain may have set the weight to 0
  table.adopt({ pool, name, ip, port, weight }, nowMs)
  layout.adoptSlot(pool, server, formatAddress({ ip, port }))
}

/**
 * Adds a server that the previous agent saved to `table`, if the server is missing there or only has a
 * placeholder name such as `slot3`.
 */
function adoptSavedServer({ table, layout, nowMs }: AdoptionContext, saved: unknown): void {
  const { pool, name, ip, port, weight, targetState } = (saved ?? {}) as TemplateServer // validated below
  if (targetState === 'maint') return // the server's address may now belong to an untrusted host
  const server = { pool, name, ip, port, weight }
  const areStrings = [pool, name, ip].every(value => typeof value === 'string')
  if (
    !areStrings ||
    findRefusalReason({ ...server, host: name }) !== undefined ||
    !layout.hasPool(pool)
  )
    return
  const known = table.get(pool, formatAddress(server))
  if (known === undefined || /^slot\d+$/.test(known.wanted.name)) table.adopt(server, nowMs)
}

/**
 * Maps each `backend/server` in HAProxy's configuration file to its member's name, which is in a
 * comment at the end of the `server` line.
 */
function parseMemberNames(text: string): Map<string, string> {
  const members = new Map<string, string>()
  let backend = ''
  for (const line of text.split('\n')) {
    backend = /^backend ([^ \t\r]+)/.exec(line)?.[1] ?? backend
    const [, server, member = ''] = /^[ \t]+server ([^ \t\r]+) .* # ([^ \t\r]+)$/.exec(line) ?? []
    if (server !== undefined && SERVER_NAME.test(member)) members.set(`${backend}/${server}`, member)
  }
  return members
}
