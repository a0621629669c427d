import { quote } from '../../../base/tools/index.ts'
import { UnknownReplyError } from '../config/errors.ts'
import type { AttachmentCommand } from '../file/attachments.ts'
import type { Admin, ObservedServer } from '../../pool/index.ts'

/** A change that HAProxy's runtime socket can make. */
export type RuntimeCommand =
  | AttachmentCommand
  | { readonly kind: 'cookie-key'; readonly backend: string; readonly key: string }
  | { readonly kind: 'state'; readonly server: string; readonly to: Admin }
  | { readonly kind: 'health-down' | 'health-up'; readonly server: string }
  | { readonly kind: 'addr'; readonly server: string; readonly ip: string; readonly port: number }
  | { readonly kind: 'weight'; readonly server: string; readonly to: number }
  | { readonly kind: 'maxconn'; readonly server: string; readonly to: number }

/** Returns the line for HAProxy's socket. The command's fields must be valid. */
export function commandLine(command: RuntimeCommand): string {
  switch (command.kind) {
    case 'state':
      return `set server ${command.server} state ${command.to}`
    case 'health-down':
      return `set server ${command.server} health down`
    case 'health-up':
      return `set server ${command.server} health up`
    case 'addr':
      return `set server ${command.server} addr ${command.ip} port ${command.port}`
    case 'weight':
      return `set server ${command.server} weight ${command.to}`
    case 'maxconn':
      return `set maxconn server ${command.server} ${command.to}`
    case 'cookie-key':
      return `set dynamic-cookie-key backend ${command.backend} ${command.key}`
    case 'add map':
    case 'set map':
      return `${command.kind} ${command.path} ${command.key} ${command.value.replaceAll(' ', '\\ ')}`
    case 'del map':
    case 'add acl':
    case 'del acl':
      return `${command.kind} ${command.path} ${command.key}`
    case 'set ssl cert':
      return `${command.kind} ${command.path} <<`
    case 'new ssl cert':
    case 'commit ssl cert':
    case 'del ssl cert':
      return `${command.kind} ${command.path}`
    case 'add ssl crt-list':
    case 'del ssl crt-list':
      return `${command.kind} ${command.list} ${command.path}`
  }
}

/** Returns the text that follows the line of a command. Only `set ssl cert` has one. */
export function payloadOf(command: RuntimeCommand): string | undefined {
  return command.kind === 'set ssl cert' ? command.pem : undefined
}

/** @throws UnknownReplyError unless the reply means success */
export function assertSuccess(command: RuntimeCommand, reply: string): void {
  const text = reply.replace(/^\[\d\]:\s*/, '').trim() // without the severity
  if (text === '' || SUCCESS[command.kind]?.test(text) === true) return
  const line = commandLine(command).slice(0, 200)
  throw new UnknownReplyError(`HAProxy answered ${quote(text.slice(0, 200))} to ${quote(line)}`)
}

/** Replies of HAProxy 2.6 and 3.x that mean success, besides an empty reply. */
const SUCCESS: Partial<Record<RuntimeCommand['kind'], RegExp>> = {
  addr: /^(nothing changed|(IP changed from|no need to change the (addr|port)|port changed from))/,
  'set ssl cert': /^Transaction (created|updated) for certificate /,
  'commit ssl cert': /Success!$/,
  'new ssl cert': /^New empty certificate store |already exists!$/,
  'add ssl crt-list': /Success!$/,
  'del ssl crt-list': / deleted in crtlist /,
  'del ssl cert': / deleted!$| in use, can't be deleted/, // the user's own `crt` can name the file, too
}

/** Reads a number in the response to `show info`. */
export function numberIn(info: string, name: string): number | undefined {
  const found = new RegExp(`^${name}: (\\d+)`, 'm').exec(info)
  return found === null ? undefined : Number(found[1])
}

/** Bits of `srv_admin_state`. 0x04 is left out: it only says that the file has `disabled`. */
const MAINT_BITS = 0x01 | 0x02 | 0x20 | 0x40
const DRAIN_BITS = 0x08 | 0x10
/** This bit is set in `srv_check_state` or `srv_agent_state` if the server has such a check. */
const HAS_CHECK_BIT = 0x02
const IS_CHECKING_BIT = 0x01
/**
 * A server in `show servers state`. The columns are be_id, be_name, srv_id, srv_name, srv_addr,
 * srv_op_state, srv_admin_state, srv_uweight, five others, srv_check_state, srv_agent_state,
 * three others, and srv_port. HAProxy itself reads this format, so the order of columns does not
 * change.
 */
const SERVER_STATE =
  /^\d+ (\S+) \S+ (\S+) (\S+) (\S+) (\S+) (\S+)(?: \S+){5} (\S+) (\S+)(?: \S+){3} (\S+)/gm

/**
 * Reads `show servers state`.
 * @param before the last result. Its unchanged entries are used again, which saves most of the garbage of a pass
 * @returns the servers by `backend/server`
 */
export function parseServersState(
  text: string,
  before?: ReadonlyMap<string, ObservedServer>,
): Map<string, ObservedServer> {
  const states = new Map<string, ObservedServer>()
  const earlier = before?.entries() // HAProxy keeps the order
  for (const cells of text.matchAll(SERVER_STATE)) {
    const {
      1: backend,
      2: name,
      3: ip = '',
      4: state,
      5: admin,
      6: weight,
      7: check,
      8: agentCheck,
      9: port,
    } = cells
    const key = `${backend}/${name}`
    const server = {
      ip,
      port: Number(port),
      weight: Number(weight),
      admin: adminOf(Number(admin)),
      isUp: state !== '0',
      isChecked: ((Number(check) | Number(agentCheck)) & HAS_CHECK_BIT) !== 0,
      isChecking: (Number(check) & IS_CHECKING_BIT) !== 0,
    }
    const last = earlier?.next().value
    if (last?.[0] === key && isSame(last[1], server)) states.set(last[0], last[1])
    else states.set(key, { ...server, ip: Buffer.from(ip).toString() }) // `ip` would keep the whole text in memory
  }
  return states
}

/** Removes srv_time_since_last_change from `show servers state`. The rest stays the same while no server changes. */
export function withoutAges(text: string): string {
  return text.replace(/(\n(?:[^ \n]+ ){9})\d+/g, '$1')
}

function isSame(a: ObservedServer, b: ObservedServer): boolean {
  return (
    a.ip === b.ip &&
    a.port === b.port &&
    a.weight === b.weight &&
    a.admin === b.admin &&
    a.isUp === b.isUp &&
    a.isChecked === b.isChecked &&
    a.isChecking === b.isChecking &&
    a.sessions === b.sessions
  )
}

function adminOf(bits: number): Admin {
  if ((bits & MAINT_BITS) !== 0) return 'maint'
  return (bits & DRAIN_BITS) !== 0 ? 'drain' : 'ready'
}
