/** Simulated hosts that can be powered off and on. */
import { randomUUID } from 'node:crypto'
import { Network } from './network.ts'
import { Namespace, type TierHosts } from './namespaces.ts'

/**
 * Gives the host a new boot ID each time it boots. Also hides `/run/containerd`, because Docker would
 * otherwise use the real machine's containerd.
 */
const BOOT = `id=$(mktemp) && echo "$0" > "$id" && chmod a+r "$id"
mount --bind "$id" /proc/sys/kernel/random/boot_id && rm "$id"
[ ! -d /run/containerd ] || mount -t tmpfs tmpfs /run/containerd`

/**
 * Hosts on a `Network`. Each host has its own PID namespace, so that all its processes, including its
 * containers, can be killed or frozen together. Requires root.
 */
export class Machines implements TierHosts {
  readonly network: Network
  /** The machines that are powered on. */
  readonly #running = new Map<number, Namespace>()

  private constructor(network: Network) {
    this.network = network
  }

  /** @param hosts The host numbers, as for `Network.open`. All hosts start powered on. */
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

  /**
   * Runs each command in its own session, because Linux divides CPU time among sessions. If all hosts
   * shared one session, they would have to wait for each other.
   */
  enter(host: number): readonly string[] {
    return [...this.processes(host).enter, 'setsid']
  }

  hasPower(host: number): boolean {
    return this.#running.has(host)
  }

  /**
   * Returns a host's PID namespace.
   * @throws If the host is powered off.
   */
  processes(host: number): Namespace {
    const namespace = this.#running.get(host)
    if (namespace === undefined) throw new Error(`host ${host} has no power`)
    return namespace
  }

  /** Kills all processes on a host, without any packet reaching the other hosts to tell them. */
  async cutPower(host: number): Promise<void> {
    const namespace = this.processes(host)
    await this.network.cutLink(host)
    this.#running.delete(host)
    await namespace[Symbol.asyncDispose]()
  }

  /** Powers a host back on, without starting any programs on it. */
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
