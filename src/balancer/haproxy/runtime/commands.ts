import { quote } from '../../../base/tools/index.ts'
import { UnknownReplyError } from '../config/errors.ts'
import type { AttachmentCommand } from '../file/attachments.ts'
import type { AdminState, ObservedServer } from '../../pool/index.ts'

/** A change that can be made through HAProxy's runtime socket, without a reload. */
export type RuntimeCommand =
  | AttachmentCommand
  | { readonly kind: 'cookie-key'; readonly backend: string; readonly key: string }
  | { readonly kind: 'state'; readonly server: string; readonly to: AdminState }
  | { readonly kind: 'health-down' | 'health-up'; readonly server: string }
  | { readonly kind: 'addr'; readonly server: string; readonly ip: string; readonly port: number }
  | { readonly kind: 'weight'; readonly server: string; readonly to: number }
  | { readonly kind: 'maxconn'; readonly server: string; readonly to: number }

/**
 * Formats a command as a line for HAProxy's runtime socket. The command's fields aren't checked here,
 * so they must already be valid.
 */
export function formatCommand(command: RuntimeCommand): string {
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

/** Returns the payload that is sent after a command's line. Only `set ssl cert` has a payload. */
export function payloadOf(command: RuntimeCommand): string | undefined {
  return command.kind === 'set ssl cert' ? command.pem : undefined
}

/**
 * Asserts that HAProxy's reply to a command indicates success.
 * @throws UnknownReplyError for any other reply.
 */
export function assertSuccess(command: RuntimeCommand, reply: string): void {
  const text = reply.replace(/^\[\d\]:\s*/, '').trim() // Strip the severity prefix.
  if (text === '' || SUCCESS_REPLIES[command.kind]?.test(text) === true) return
  const line = formatCommand(command).slice(0, 200)
  throw new UnknownReplyError(`HAProxy answered ${quote(text.slice(0, 200))} to ${quote(line)}`)
}

/**
 * The non-empty replies with which HAProxy 2.6 and 3.x report success. An empty reply always means
 * success.
 */
const SUCCESS_REPLIES: Partial<Record<RuntimeCommand['kind'], RegExp>> = {
  addr: /^(nothing changed|(IP changed from|no need to change the (addr|port)|port changed from))/,
  'set ssl cert': /^Transaction (created|updated) for certificate /,
  'commit ssl cert': /Success!$/,
  'new ssl cert': /^New empty certificate store |already exists!$/,
  'add ssl crt-list': /Success!$/,
  'del ssl crt-list': / deleted in crtlist /,
  // The certificate may still be in use by one of the user's own `crt` options.
  'del ssl cert': / deleted!$| in use, can't be deleted/,
}

/**
 * Returns the numeric field `name` from the response to `show info`, or undefined if there is no such
 * field.
 */
export function parseInfoNumber(info: string, name: string): number | undefined {
  const found = new RegExp(`^${name}: (\\d+)`, 'm').exec(info)
  return found === null ? undefined : Number(found[1])
}

/**
 * The bits of `srv_admin_state` that indicate maintenance. 0x04 is omitted, because it only means that
 * the configuration file has `disabled`.
 */
const MAINT_BITS = 0x01 | 0x02 | 0x20 | 0x40
const DRAIN_BITS = 0x08 | 0x10
/**
 * The bit that is set in `srv_check_state` if the server has a health check, and in `srv_agent_state`
 * if it has an agent check.
 */
const HAS_CHECK_BIT = 0x02
const IS_CHECKING_BIT = 0x01
/**
 * Matches a server's line in `show servers state`. The columns are be_id, be_name, srv_id, srv_name,
 * srv_addr, srv_op_state, srv_admin_state, srv_uweight, five others, srv_check_state, srv_agent_state,
 * three others, and srv_port. The column order is stable, because HAProxy itself reads this format.
 */
const SERVER_STATE =
  /^(\d+ (\S+) \S+ (\S+) (\S+) (\S+) (\S+) (\S+) \S+ )\S+((?: \S+){3} (\S+) (\S+)(?: \S+){3} (\S+).*)/

interface StateLine {
  /** The line's text before and after `srv_time_since_last_change`, which changes every second. */
  readonly start: string
  readonly end: string
  readonly key: string
  readonly server: ObservedServer
}

/**
 * Parses the response to `show servers state`.
 * @returns The servers, keyed by `backend/server`.
 */
export function parseServersState(text: string): Map<string, ObservedServer> {
  return createServersStateParser()(text)
}

/**
 * Returns a function like `parseServersState` that only parses the lines that have changed since it last
 * saw them. An unchanged server is returned as the same object.
 */
export function createServersStateParser(): (text: string) => Map<string, ObservedServer> {
  const linesByBackend = new Map<number, (StateLine | undefined)[]>()
  return text => {
    const states = new Map<string, ObservedServer>()
    let backendId = -1
    let known: (StateLine | undefined)[] = []
    let index = 0 // HAProxy always lists a backend's servers in the same order.
    for (const line of text.split('\n')) {
      const id = Number.parseInt(line, 10)
      if (Number.isNaN(id) || !line.includes(' ')) continue
      if (id !== backendId) {
        backendId = id
        known = linesByBackend.get(id) ?? []
        linesByBackend.set(id, known)
        index = 0
      }
      const last = known[index]
      const parsed = last !== undefined && isSameLine(line, last) ? last : parseStateLine(line)
      known[index++] = parsed
      if (parsed !== undefined) states.set(parsed.key, parsed.server)
    }
    return states
  }
}

function isSameLine(line: string, { start, end }: StateLine): boolean {
  // Comparing slices is several times faster than `startsWith`.
  return line.slice(0, start.length) === start && line.slice(line.indexOf(' ', start.length)) === end
}

function parseStateLine(line: string): StateLine | undefined {
  // Copy the line, because a substring would keep the whole response in memory.
  const cells = SERVER_STATE.exec(Buffer.from(line).toString())
  if (cells === null) return undefined
  const [
    ,
    start = '',
    backend,
    name,
    ip = '',
    state,
    admin,
    weight,
    end = '',
    check,
    agentCheck,
    port,
  ] = cells
  const server = {
    ip,
    port: Number(port),
    weight: Number(weight),
    admin: toAdminState(Number(admin)),
    isUp: state !== '0',
    isChecked: ((Number(check) | Number(agentCheck)) & HAS_CHECK_BIT) !== 0,
    isChecking: (Number(check) & IS_CHECKING_BIT) !== 0,
  }
  return { start, end, key: `${backend}/${name}`, server }
}

function toAdminState(bits: number): AdminState {
  if ((bits & MAINT_BITS) !== 0) return 'maint'
  return (bits & DRAIN_BITS) !== 0 ? 'drain' : 'ready'
}
