import { readFileSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import {
  familyOf,
  holderText,
  isConflicting,
  isLoopback,
  type ListeningSocket,
  type Log,
  openFiles,
  processIds,
  processName,
  readProc,
  readProcess,
} from '../../../base/tools/index.ts'
import type { ServiceSpec } from '../spec.ts'
import type { ForeignListener } from '../status.ts'

/** These programs of root listen for a service whose command is `docker run`. */
const ENGINE_PROGRAMS = ['docker-proxy', 'dockerd']

/**
 * Finds out whether the sockets on the port of one instance are its own. Each socket is judged once.
 * All of /proc is read only for a socket that no descendant of the main process has.
 */
export class PortCheck {
  foreignListener: ForeignListener | undefined
  readonly #spec: ServiceSpec
  readonly #pid: number
  readonly #log: Log
  /** Maps the name of each socket on the port to its foreign holder, or to undefined if it is the instance's own. */
  #holders = new Map<string, string | undefined>()
  /** The last foreign user that was seen. That user cannot cause another search by opening new sockets. */
  #foreignUser: { readonly uid: number; readonly holder: string } | undefined

  constructor(spec: ServiceSpec, pid: number, log: Log) {
    this.#spec = spec
    this.#pid = pid
    this.#log = log
  }

  /**
   * Says why the instance must get no requests. An instance that was ready stays so while it still listens.
   * The kernel then lets no other user take its connections, so a neighbour must not be able to stop it.
   * @param sockets all listening sockets of this host
   * @param hasAnswered true if somebody has just accepted a connection on the port
   */
  problem(
    sockets: readonly ListeningSocket[],
    { wasReady, hasAnswered }: { readonly wasReady: boolean; readonly hasAnswered: boolean },
  ): string | undefined {
    const { port = 0, ip } = this.#spec
    this.#judge(sockets.filter(socket => socket.port === port && this.#mayGetRequests(socket)))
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

  /** If gossip has no address of its own, the probe goes to 127.0.0.1, and balancers come to any other address. */
  #mayGetRequests({ ip }: ListeningSocket): boolean {
    const isAnyAddress = this.#spec.ip === '127.0.0.1' && this.#spec.isOnLoopback !== true
    return isConflicting(ip, this.#spec.ip) || (isAnyAddress && !isLoopback(ip))
  }

  #judge(sockets: readonly ListeningSocket[]): void {
    const before = this.#holders
    const fresh = sockets.filter(({ name }) => !before.has(name))
    this.#holders = new Map(sockets.map(({ name }) => [name, before.get(name)]))
    if (fresh.length === 0) return
    const family = familyOf(this.#pid)
    const files = new Set(family.flatMap(openFiles))
    const uids = new Set([0, ...family.flatMap(uidsOf)])
    let processes: { readonly pid: number; readonly files: ReadonlySet<string> }[] | undefined
    const pidsOf = ({ name }: ListeningSocket) => {
      processes ??= processIds().map(pid => ({ pid, files: new Set(openFiles(pid)) }))
      return processes.filter(({ files }) => files.has(name)).map(({ pid }) => pid)
    }
    for (const socket of fresh.filter(({ name }) => !files.has(name))) {
      const { uid, name } = socket
      if (uids.has(uid)) {
        // Without a process, the socket has closed, or the agent may not see the files of the service.
        const pids = pidsOf(socket)
        if (pids.length > 0 && !pids.some(pid => this.#worksForInstance(pid)))
          this.#holders.set(name, holderText(socket, pids[0]))
        continue
      }
      if (this.#foreignUser?.uid !== uid)
        this.#foreignUser = { uid, holder: holderText(socket, pidsOf(socket)[0]) }
      this.#holders.set(name, this.#foreignUser.holder)
    }
  }

  /** True for a process in the instance's session, for a daemon that it may have started, and for the engine. */
  #worksForInstance(pid: number): boolean {
    const [main, other] = [readProcess(this.#pid), readProcess(pid)]
    if (main === undefined || other === undefined || other.session === main.session) return true
    const isNewDaemon = other.parent === 1 && Number(other.startTime) >= Number(main.startTime)
    return isNewDaemon || ENGINE_PROGRAMS.includes(processName(pid))
  }
}

function uidsOf(pid: number): number[] {
  return (/^Uid:(.*)$/m.exec(textOf(`/proc/${pid}/status`))?.[1]?.match(/\d+/g) ?? []).map(Number)
}

function textOf(path: string): string {
  return readProc('', () => readFileSync(path, 'utf8'))
}

/** False if the service listens in another network namespace, whose sockets the agent does not see. */
function isLocal(ip: string): boolean {
  const addresses = Object.values(networkInterfaces()).flat()
  return isLoopback(ip) || addresses.some(each => each?.address === ip)
}
