/** Hosts with a power switch. */
import { randomUUID } from 'node:crypto'
import { Network } from './network.ts'
import { Namespace, type TierHosts } from './namespaces.ts'

/**
 * Each boot has its own id. `/run/containerd` is hidden, because a Docker engine would use the
 * containerd of this machine.
 */
const BOOT = `id=$(mktemp) && echo "$0" > "$id" && chmod a+r "$id"
mount --bind "$id" /proc/sys/kernel/random/boot_id && rm "$id"
[ ! -d /run/containerd ] || mount -t tmpfs tmpfs /run/containerd`

/**
 * Hosts on a `Network`, each with a process namespace of its own. So all processes of a host
 * can die or freeze together, also its containers. Needs root.
 */
export class Machines implements TierHosts {
  readonly network: Network
  /** The machines that have power. */
  readonly #running = new Map<number, Namespace>()

  private constructor(network: Network) {
    this.network = network
  }

  /** @param hosts their numbers, as for `Network.open`. All have power at first */
  static async open(hosts: readonly number[], network?: 'lan'): Promise<Machines> {
    const machines = new Machines(await Network.open(hosts, network))
    try {
      for (const host of hosts) await machines.#start(host)
    } catch (failure) {
      await machines[Symbol.asyncDispose]()
      throw failure
    }
    return machines
  }

  ip(host: number): string {
    return this.network.ip(host)
  }

  get siteIp(): string {
    return this.network.siteIpOf(1)
  }

  /** Linux shares the CPUs among sessions. In one session, all hosts would wait for each other. */
  enter(host: number): readonly string[] {
    return [...this.processes(host).enter, 'setsid']
  }

  hasPower(host: number): boolean {
    return this.#running.has(host)
  }

  /** @throws if the host has no power */
  processes(host: number): Namespace {
    const namespace = this.#running.get(host)
    if (namespace === undefined) throw new Error(`host ${host} has no power`)
    return namespace
  }

  /** Kills all processes of a host. No other host gets a packet that says so. */
  async cutPower(host: number): Promise<void> {
    const namespace = this.processes(host)
    await this.network.cutLink(host)
    this.#running.delete(host)
    await namespace[Symbol.asyncDispose]()
  }

  /** Gives a host power again. It runs no process yet. */
  async boot(host: number): Promise<void> {
    await this.network.renew(host)
    await this.#start(host)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const namespace of this.#running.values()) await namespace[Symbol.asyncDispose]()
    this.#running.clear()
    await this.network[Symbol.asyncDispose]()
  }

  async #start(host: number): Promise<void> {
    const namespace = await Namespace.open({ networkFile: this.network.networkFile(host) })
    this.#running.set(host, namespace)
    await namespace.exec('sh', '-ec', BOOT, randomUUID())
  }
}
