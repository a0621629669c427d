import { readFileSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import {
  listProcessTree,
  describeSocketOwner,
  areBindIpsConflicting,
  isLoopback,
  type ListeningSocket,
  type Log,
  listOpenFiles,
  listProcessIds,
  processName,
  tryProcAccess,
  readProcessStat,
} from '../../../base/tools/index.ts'
import type { ServiceSpec } from '../spec.ts'
import type { ForeignListener } from '../status.ts'

/**
 * The Docker programs, run by root, that listen on behalf of a service whose command is `docker run`.
 */
const DOCKER_PROGRAMS = ['docker-proxy', 'dockerd']

/**
 * Checks whether the sockets that listen on an instance's port belong to that instance. Each socket is
 * only classified once. The expensive scan of all of /proc is only needed for a socket that neither the
 * main process nor its descendants hold.
 */
export class PortCheck {
  foreignListener: ForeignListener | undefined
  readonly #spec: ServiceSpec
  readonly #pid: number
  readonly #log: Log
  /**
   * Maps the name of each socket on the port to a description of the foreign process that holds it, or
   * to undefined if the socket belongs to the instance.
   */
  #holders = new Map<string, string | undefined>()
  /**
   * The most recent user, other than the service's own, that was seen listening on the port. It is
   * cached so that a malicious user can't force repeated scans of /proc by opening new sockets.
   */
  #foreignUser: { readonly uid: number; readonly holder: string } | undefined

  constructor(spec: ServiceSpec, pid: number, log: Log) {
    this.#spec = spec
    this.#pid = pid
    this.#log = log
  }

  /**
   * Returns the reason why the instance must not get requests, or undefined if there is none.
   *
   * Once an instance has been ready, other programs' sockets on its port are tolerated as long as it
   * still listens itself. That is safe, because the kernel doesn't give its connections to another
   * user. With a stricter check, a malicious user could take the instance out of rotation just by
   * listening on the same port.
   * @param sockets all listening sockets on this host
   * @param hasAnswered true if some process has just accepted a connection on the port
   */
  findProblem(
    sockets: readonly ListeningSocket[],
    { wasReady, hasAnswered }: { readonly wasReady: boolean; readonly hasAnswered: boolean },
  ): string | undefined {
    const { port = 0, ip } = this.#spec
    this.#identifySocketHolders(
      sockets.filter(socket => socket.port === port && this.#mayGetRequests(socket)),
    )
    const holders = [...this.#holders.values()]
    const holder = holders.find(name => name !== undefined)
    if (holder !== undefined && holder !== this.foreignListener?.holder)
      this.#log.warn({ port, holder }, "another process is listening on a service's port")
    this.foreignListener = holder === undefined ? undefined : { port, holder }
    if (holders.includes(undefined) && (wasReady || holder === undefined)) return undefined
    if (holder !== undefined) return `${holder} listens on port ${port}, but is not part of the service`
    return hasAnswered && isLocal(ip)
      ? `port ${port} accepted a connection, but is now closed again`
      : undefined
  }

  /**
   * Returns true if the socket could receive requests that are meant for the service. If the agent's
   * gossip isn't bound to a specific address, the service's `ip` is 127.0.0.1. Load balancers may then
   * connect to any of the host's other addresses, so sockets on those addresses count too.
   */
  #mayGetRequests({ ip }: ListeningSocket): boolean {
    const isAnyAddress = this.#spec.ip === '127.0.0.1' && this.#spec.isOnLoopback !== true
    return areBindIpsConflicting(ip, this.#spec.ip) || (isAnyAddress && !isLoopback(ip))
  }

  #identifySocketHolders(sockets: readonly ListeningSocket[]): void {
    const before = this.#holders
    const fresh = sockets.filter(({ name }) => !before.has(name))
    this.#holders = new Map(sockets.map(({ name }) => [name, before.get(name)]))
    if (fresh.length === 0) return
    const family = listProcessTree(this.#pid)
    const files = new Set(family.flatMap(listOpenFiles))
    const uids = new Set([0, ...family.flatMap(readUids)])
    let processes: { readonly pid: number; readonly files: ReadonlySet<string> }[] | undefined
    const findPids = ({ name }: ListeningSocket) => {
      processes ??= listProcessIds().map(pid => ({ pid, files: new Set(listOpenFiles(pid)) }))
      return processes.filter(({ files }) => files.has(name)).map(({ pid }) => pid)
    }
    for (const socket of fresh.filter(({ name }) => !files.has(name))) {
      const { uid, name } = socket
      if (uids.has(uid)) {
        // An empty `pids` doesn't mean that another program has the port. Either the socket has just
        // been closed, or the agent isn't allowed to see the service's open files.
        const pids = findPids(socket)
        if (pids.length > 0 && !pids.some(pid => this.#mayBelongToInstance(pid)))
          this.#holders.set(name, describeSocketOwner(socket, pids[0]))
        continue
      }
      if (this.#foreignUser?.uid !== uid)
        this.#foreignUser = { uid, holder: describeSocketOwner(socket, findPids(socket)[0]) }
      this.#holders.set(name, this.#foreignUser.holder)
    }
  }

  /**
   * Returns true if the process is in the instance's session, is a daemon that the instance may have
   * started, or is part of Docker.
   */
  #mayBelongToInstance(pid: number): boolean {
    const main = readProcessStat(this.#pid)
    const other = readProcessStat(pid)
    if (main === undefined || other === undefined || other.session === main.session) return true
    const isNewDaemon = other.parent === 1 && Number(other.startTime) >= Number(main.startTime)
    return isNewDaemon || DOCKER_PROGRAMS.includes(processName(pid))
  }
}

function readUids(pid: number): number[] {
  return (/^Uid:(.*)$/m.exec(readProcFile(`/proc/${pid}/status`))?.[1]?.match(/\d+/g) ?? []).map(Number)
}

function readProcFile(path: string): string {
  return tryProcAccess('', () => readFileSync(path, 'utf8'))
}

/**
 * Returns true if `ip` is one of this host's addresses. Otherwise, the service listens in another
 * network namespace, whose sockets the agent can't see.
 */
function isLocal(ip: string): boolean {
  const addresses = Object.values(networkInterfaces()).flat()
  return isLoopback(ip) || addresses.some(each => each?.address === ip)
}
