import { formatAddress } from '../../../base/tools/index.ts'
import { EXTRA } from '../config/config.ts'
import {
  type ObservedServer,
  type TemplateServer,
  refusalOf,
  SERVER_NAME,
  type ServerTable,
} from '../../pool/index.ts'
import { type ServerLine, serverLines, type Structure } from '../file/config-structure.ts'
import type { Layout } from '../plan/layout.ts'

interface AdoptionContext {
  readonly table: ServerTable
  readonly layout: Layout
  readonly nowMs: number
}

/** The state that this node's former agent has left behind. */
export interface FormerState {
  /** The text of HAProxy's file. A comment at the end of each server line has the member's name. */
  readonly text: string
  /** The loaded configuration. If that is unknown, the configuration in the file. */
  readonly loaded: Structure
  /** The servers of a running HAProxy, by `backend/server`. Undefined if no HAProxy runs. */
  readonly servers: ReadonlyMap<string, ObservedServer> | undefined
  /**
   * The former agent's saved servers, not validated yet. An agent saves its servers only if it uses a
   * user's template.
   */
  readonly savedServers: readonly unknown[] | undefined
}

/** Adds to the server table the servers that a former agent has left in HAProxy or in its file. */
export function adoptServers(
  context: AdoptionContext,
  { text, loaded, servers, savedServers = [] }: FormerState,
): void {
  const members = membersIn(text)
  const lines = serverLines(loaded)
  if (context.layout.identifiesMembers)
    for (const key of (servers ?? lines).keys())
      adoptServer(context, key, lines.get(key), members.get(key), servers?.get(key))
  for (const server of savedServers) adoptSaved(context, server)
}

/**
 * Adds one server of a former agent to the server table, and records its slot.
 * @param key `backend/server`
 * @param observed undefined if HAProxy does not run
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
  const isUsersOwn = member?.startsWith(EXTRA) === true
  if (!layout.hasPool(pool) || tracksAnotherServer || isUsersOwn) return
  layout.adoptSlot(pool, server, undefined) // as a free slot, until a server is found in it
  const { ip, port } = observed ?? line ?? {}
  if (ip === undefined || port === undefined || port < 1) return
  // A disabled line is a free slot, unless it names a member: that member's server was down.
  const isFreeLine =
    (layout.usesSlots || !layout.hasUserTemplate) && line?.disabled === true && member === undefined
  const isFree = observed === undefined ? isFreeLine : observed.admin === 'maint'
  const name = member ?? server
  if (isFree || !SERVER_NAME.test(name)) return
  const isDrained = observed?.admin === 'drain' || line?.weight === 0
  const weight = isDrained ? 1 : (observed?.weight ?? line?.weight ?? 1) // a drain may have set 0
  table.adopt({ pool, name, ip, port, weight }, nowMs)
  layout.adoptSlot(pool, server, formatAddress({ ip, port }))
}

/** Adds a saved server if the table does not have it, or has it only under its slot's name. */
function adoptSaved({ table, layout, nowMs }: AdoptionContext, saved: unknown): void {
  const { pool, name, ip, port, weight, targetState } = (saved ?? {}) as TemplateServer // validated below
  if (targetState === 'maint') return // an untrusted peer may have its address
  const server = { pool, name, ip, port, weight }
  const areTexts = [pool, name, ip].every(value => typeof value === 'string')
  if (!areTexts || refusalOf({ ...server, host: name }) !== undefined || !layout.hasPool(pool)) return
  const known = table.get(pool, formatAddress(server))
  if (known === undefined || /^slot\d+$/.test(known.wanted.name)) table.adopt(server, nowMs)
}

/**
 * Maps each `backend/server` in HAProxy's file to its member. The member's name is in a comment at the
 * end of the `server` line.
 */
function membersIn(text: string): Map<string, string> {
  const members = new Map<string, string>()
  let backend = ''
  for (const line of text.split('\n')) {
    backend = /^backend ([^ \t\r]+)/.exec(line)?.[1] ?? backend
    const [, server, member = ''] = /^[ \t]+server ([^ \t\r]+) .* # ([^ \t\r]+)$/.exec(line) ?? []
    if (server !== undefined && SERVER_NAME.test(member)) members.set(`${backend}/${server}`, member)
  }
  return members
}
