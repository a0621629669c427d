/**
 * Two setups of load balancers that share a virtual IP: Muster, and keepalived with a statically
 * configured HAProxy.
 */
import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { apiRequest } from '../src/cluster/api/index.ts'
import { AddressTier } from '../test/harness/address-tier.ts'
import { get } from '../src/sandbox/drivers/get.ts'
import type { Machine } from '../test/harness/machine-tier.ts'
import { programPath, TRANSFER_APP } from '../test/harness/programs.ts'
import type { TestProcess } from '../test/harness/test-process.ts'
import { until } from '../test/harness/wait.ts'

/** The total number of load balancers. Two run at first, and the rest are added one at a time. */
export const BALANCERS = 5
const SERVER_HOST = 11

/** One of the setups to compare. Load balancers are identified by host number, starting at 1. */
export interface Make extends AsyncDisposable {
  readonly tier: AddressTier
  /** Starts the next load balancer, and waits until it is ready to take over the virtual IP. */
  add(): Promise<void>
  /**
   * Waits until every load balancer is ready to hold the virtual IP.
   * @returns the host number of the active load balancer
   */
  untilSteady(): Promise<number>
  boot(host: number): Promise<void>
  /** Restarts the processes that were killed or stopped, unless the setup does so by itself. */
  repair(host: number): void
  /** Moves the virtual IP away from the active load balancer, as an operator would. */
  move(host: number): Promise<void>
}

function layTier(): Promise<AddressTier> {
  return AddressTier.lay({ balancers: BALANCERS, webapp: TRANSFER_APP })
}

export class MusterMake implements Make {
  readonly tier: AddressTier

  private constructor(tier: AddressTier) {
    this.tier = tier
  }

  static async start(): Promise<MusterMake> {
    const tier = await layTier()
    tier.addServer()
    tier.addBalancer()
    tier.addBalancer()
    return new MusterMake(tier)
  }

  async add(): Promise<void> {
    const { name, agent } = this.tier.addBalancer()
    await until(async () => {
      const { addresses } = await apiRequest(agent.socket, 'GET /v1/addresses')
      const own = addresses[0]?.balancers.find(balancer => balancer.name === name)
      return own?.role === 'standby' && own.health === 'ready'
    }, `${name} is a standby`)
  }

  async untilSteady(): Promise<number> {
    return (await this.tier.untilSteady()).host
  }

  async boot(host: number): Promise<void> {
    await this.tier.boot(this.#machine(host))
  }

  repair(): void {}

  async move(host: number): Promise<void> {
    const { socket } = this.#machine(host).agent
    await apiRequest(socket, 'POST /v1/move-address', { address: this.tier.address })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.tier[Symbol.asyncDispose]()
  }

  #machine(host: number): Machine {
    return this.tier.balancers[host - 1] as Machine
  }
}

export class StaticMake implements Make {
  readonly tier: AddressTier
  readonly #running = new Map<number, { haproxy?: TestProcess; keepalived?: TestProcess }>()

  private constructor(tier: AddressTier) {
    this.tier = tier
  }

  static async start(): Promise<StaticMake> {
    const make = new StaticMake(await layTier())
    make.tier.web('web-1', SERVER_HOST)
    for (const host of [1, 2]) make.repair(host)
    return make
  }

  async add(): Promise<void> {
    const host = this.#running.size + 1
    this.repair(host)
    await this.#untilReady(host)
  }

  async untilSteady(): Promise<number> {
    const hosts = [...this.#running.keys()]
    for (const host of hosts) await this.#untilReady(host)
    let allActive: number[] = []
    await until(async () => {
      const responses = await Promise.all(hosts.map(host => this.tier.hasAddress(host)))
      allActive = hosts.filter((_, index) => responses[index])
      return allActive.length === 1
    }, 'one active balancer')
    return allActive[0] as number
  }

  async boot(host: number): Promise<void> {
    await this.tier.machines.boot(host)
    this.#running.delete(host)
    this.repair(host)
  }

  repair(host: number): void {
    const running = this.#running.get(host) ?? {}
    this.#running.set(host, running)
    const file = (name: string, text?: string) => {
      const path = join(this.tier.directory, `${host}-${name}`)
      if (text === undefined)
        rmSync(path, { force: true }) // the PID in a stale file may have been reused
      else writeFileSync(path, text)
      return path
    }
    if (!isRunning(running.haproxy)) {
      const command = [
        programPath('haproxy'),
        '-W',
        '-db',
        '-f',
        file('haproxy.cfg', this.#haproxyFile()),
      ]
      running.haproxy = this.tier.spawn(command, {}, host)
    }
    if (!isRunning(running.keepalived)) {
      const files = [
        '-f',
        file('keepalived.conf', this.#keepalivedFile(host)),
        '-p',
        file('parent'),
        '-r',
        file('child'),
      ]
      running.keepalived = this.tier.run(
        `keepalived-${host}`,
        [programPath('keepalived'), '-nlP', ...files],
        {},
        host,
      )
    }
  }

  /**
   * Stops keepalived, because operators usually move the virtual IP with `systemctl stop keepalived`.
   */
  async move(host: number): Promise<void> {
    await this.tier.signal(`keepalived-${host}`, 'TERM', host)
    await this.#running.get(host)?.keepalived?.exited
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.tier[Symbol.asyncDispose]()
  }

  async #untilReady(host: number): Promise<void> {
    const { tier } = this
    const stateOf = () =>
      this.#running
        .get(host)
        ?.keepalived?.output.match(/(?<=Entering )\w+/g)
        ?.at(-1)
    await until(
      () => stateOf() === 'BACKUP' || stateOf() === 'MASTER',
      `keepalived on host ${host} is ready`,
    )
    await until(
      async () => (await get(tier.siteAt(tier.ip(host)))).status === 200,
      `host ${host} serves`,
    )
  }

  #haproxyFile(): string {
    return `defaults
  mode http
  timeout connect 5s
  timeout client 50s
  timeout server 50s
listen web
  bind :${this.tier.ports.site}
  server web-1 ${this.tier.ip(SERVER_HOST)}:${this.tier.ports.web} check
`
  }

  #keepalivedFile(host: number): string {
    const others = Array.from({ length: BALANCERS }, (_, index) => index + 1).filter(
      other => other !== host,
    )
    return `global_defs {
  vrrp_version 3
  script_user root
}
vrrp_script haproxy {
  script "${programPath('pgrep')} -x haproxy"
  interval 1
}
vrrp_instance web {
  interface data
  virtual_router_id 50
  advert_int 0.1
  nopreempt
  unicast_src_ip ${this.tier.ip(host)}
  unicast_peer {
    ${others.map(other => this.tier.ip(other)).join('\n    ')}
  }
  virtual_ipaddress {
    ${this.tier.address}/32
  }
  track_script {
    haproxy
  }
}
`
  }
}

function isRunning(started: TestProcess | undefined): boolean {
  return started?.child.exitCode === null && started.child.signalCode === null
}
