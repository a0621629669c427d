/** Decides which of the services' ports the firewall blocks. This file does no I/O. */
import type { HostPort, ServiceSpec } from '../supervisor/index.ts'

/** A port, together with the uid of the user that owns its socket. */
export interface OwnedPort extends HostPort {
  readonly uid: number
}

export interface PortRules {
  /**
   * The ports that are blocked regardless of who listens on them. A UDP port with a `uid` still
   * receives the responses to that user's requests.
   */
  readonly closed: readonly (HostPort & { readonly uid?: number })[]
  /**
   * The uids of the applications' users. Every port on which these users listen is blocked, except for
   * the ports in `open`.
   */
  readonly uids: readonly number[]
  readonly open: readonly OwnedPort[]
  /**
   * The `port` of each of the applications' services. Only the user that owns such a port can accept
   * connections on it.
   */
  readonly reserved: readonly OwnedPort[]
  /**
   * The ports in `reserved` whose server is ready. On these ports, the listening process is known to be
   * that server.
   */
  readonly readyPorts?: readonly number[]
  readonly hasContainers: boolean
}

/**
 * Computes the port rules for the given services. Ports are only blocked by uid for applications,
 * because only they have a dedicated user. Any other user, such as `www-data`, may also run programs
 * that Muster doesn't know about.
 * @param uids maps the names of this host's users to their uids
 */
export function computePortRules(
  specs: readonly ServiceSpec[],
  uids: ReadonlyMap<string, number>,
  feedsTraefik: boolean,
): PortRules {
  const services = specs.map(spec => {
    const { application, image, user = '', port, public_ports = [] } = spec
    const main = listNamedPorts({ port })
    const named = listNamedPorts(spec)
    const open = [...public_ports, ...(isAnnouncedExternally(spec, feedsTraefik) ? main : [])]
    // For a container, Docker listens on the port, and Docker runs as root.
    const uid = application === undefined ? undefined : image === undefined ? uids.get(user) : 0
    const owned = (ports: readonly HostPort[]) =>
      uid === undefined ? [] : ports.map(each => ({ ...each, uid }))
    return {
      closed: named.filter(each => !open.some(other => isSamePort(each, other))),
      uids: uid === undefined || uid === 0 ? [] : [uid],
      open: owned(open),
      reserved: owned(main),
    }
  })
  return {
    closed: services.flatMap(({ closed }) => closed),
    uids: services.flatMap(({ uids }) => uids),
    open: services.flatMap(({ open }) => open),
    reserved: services.flatMap(({ reserved }) => reserved),
    hasContainers: specs.some(({ image }) => image !== undefined),
  }
}

/** Lists the host ports in a service's `port` and `ports`, as far as they are known. */
export function listNamedPorts({
  port,
  published = [],
  ports = [],
}: Pick<ServiceSpec, 'port' | 'published' | 'ports'>): HostPort[] {
  const mapped = [...published, ...ports].flatMap(({ outside, protocol }) =>
    outside === undefined ? [] : { port: outside, protocol },
  )
  return port === undefined ? mapped : [{ port, protocol: 'tcp' }, ...mapped]
}

/**
 * Returns the applications' sockets whose ports can be blocked. A port is left out if it is public or
 * if a program other than an application also uses it. Otherwise, a malicious application could make
 * that program unreachable by listening on the same port at a different address.
 */
export function listSocketsToBlock(
  sockets: readonly OwnedPort[],
  { uids, open }: PortRules,
): OwnedPort[] {
  const needed = new Set([...open, ...sockets.filter(({ uid }) => !uids.includes(uid))].map(portText))
  return sockets.filter(socket => !needed.has(portText(socket)))
}

/** Remembers each port and its owner for `keepMs` after the port was last seen. */
export class RecentPorts {
  readonly #ports = new Map<number, OwnedPort & { readonly untilMs: number }>()
  readonly #keepMs: number

  constructor(keepMs: number) {
    this.#keepMs = keepMs
  }

  /**
   * Records the ports in `seen`, and returns them together with the earlier ports that haven't expired
   * yet.
   */
  renew(seen: readonly OwnedPort[], nowMs: number): OwnedPort[] {
    for (const owned of seen) this.#ports.set(owned.port, { ...owned, untilMs: nowMs + this.#keepMs })
    for (const { port, untilMs } of this.#ports.values()) if (untilMs < nowMs) this.#ports.delete(port)
    return [...this.#ports.values()]
  }
}

/** Formats a port in the syntax of `public_ports`, such as `6379` or `5353/udp`. */
export function portText({ port, protocol }: HostPort): string {
  return protocol === 'tcp' ? `${port}` : `${port}/udp`
}

/**
 * Returns true if the service's `port` is announced to a registry or to Traefik. It then receives
 * requests from systems whose addresses Muster doesn't know.
 */
export function isAnnouncedExternally({ register, pool }: ServiceSpec, feedsTraefik: boolean): boolean {
  return register !== undefined || (feedsTraefik && pool !== undefined)
}

function isSamePort(a: HostPort, b: HostPort): boolean {
  return a.port === b.port && a.protocol === b.protocol
}
