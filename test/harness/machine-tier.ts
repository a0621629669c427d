/** The base class for tiers whose machines can be powered off and on. */
import { copyFileSync, existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Machines } from './machines.ts'
import type { TestProcess } from './test-process.ts'
import { Tier, type TierAgent } from './tier.ts'

/** A machine with an agent. */
export interface Machine {
  readonly name: string
  readonly host: number
  /** The agent that was started at the most recent boot. */
  agent: TierAgent
}

export abstract class MachineTier extends Tier {
  readonly machines: Machines
  readonly balancers: Machine[] = []
  readonly #started: TestProcess[] = []
  readonly #boots: Promise<void>[] = []

  protected constructor(machines: Machines) {
    super(machines)
    this.machines = machines
  }

  /** Appends the output of each program to `NAME.log`. */
  override run(
    name: string,
    command: readonly string[],
    env: Record<string, string> = {},
    host = 1,
  ): TestProcess {
    const started = super.run(name, command, env, host, join(this.directory, `${name}.log`))
    this.#started.push(started)
    return started
  }

  /** Kills all processes on a machine, without any packet reaching the other machines to tell them. */
  async cutPower({ host }: Machine): Promise<void> {
    await this.machines.cutPower(host)
  }

  /** Sends SIGTERM to the agent, as systemd does, and cuts the power once the agent has exited. */
  async shutDown(machine: Machine): Promise<void> {
    await this.signal(machine.name, 'TERM', machine.host)
    await machine.agent.process.exited
    await this.cutPower(machine)
  }

  /** Boots a machine that is powered off, and starts its agent. The machine's files are preserved. */
  async boot(machine: Machine): Promise<void> {
    const booted = this.#boot(machine)
    this.#boots.push(booted)
    await booted
  }

  /** Suspends all processes on a machine. Its kernel still accepts connections. */
  async freeze({ host }: Machine): Promise<void> {
    await this.machines.processes(host).freeze()
  }

  async thaw({ host }: Machine): Promise<void> {
    await this.machines.processes(host).thaw()
    // nsenter stops itself when its child is stopped, so it has to be resumed too.
    for (const { child } of this.#started) child.kill('SIGCONT')
  }

  /**
   * Runs a `muster` command on a machine, and returns its output.
   * @throws If the command fails.
   */
  async askOn({ host, agent }: Machine, ...args: string[]): Promise<string> {
    const command = this.spawn([this.node, this.program, ...args, '--socket', agent.socket], {}, host)
    if ((await command.exited) !== 0)
      throw new Error(`muster ${args.join(' ')} has failed: ${command.output.trim()}`)
    return command.output.trim()
  }

  /**
   * Runs `work`. If it fails, copies all logs to a directory that outlives the tier, and adds that
   * directory to the error message.
   */
  async keepLogsOnFailure<T>(work: () => Promise<T>): Promise<T> {
    try {
      return await work()
    } catch (failure) {
      if (failure instanceof Error) failure.message += `\nThe logs of all agents: ${this.#copyLogs()}`
      throw failure
    }
  }

  /** Copies the logs of agents, Docker, HAProxy and keepalived. @returns the directory */
  #copyLogs(): string {
    const kept = mkdtempSync(join(tmpdir(), 'muster-test-logs-'))
    const logs = readdirSync(this.directory).filter(name => name.endsWith('.log'))
    for (const name of logs) copyFileSync(join(this.directory, name), join(kept, name))
    for (const { name, agent } of this.balancers)
      for (const service of ['haproxy', 'keepalived']) {
        const log = join(agent.directory, `s/services/${service}.log`)
        if (existsSync(log)) copyFileSync(log, join(kept, `${name}-${service}.log`))
      }
    return kept
  }

  override async [Symbol.asyncDispose](): Promise<void> {
    // Wait for pending boots, or a machine could start after the tier has been disposed of.
    await Promise.allSettled(this.#boots)
    await super[Symbol.asyncDispose]()
  }

  /** A hook that prepares a machine after it boots, before its agent starts. */
  protected async beforeAgent(_machine: Machine): Promise<void> {}

  async #boot(machine: Machine): Promise<void> {
    const { name, host, agent } = machine
    // On a real host, the run directory is in /run, so it doesn't survive a reboot.
    rmSync(join(agent.directory, 'r'), { recursive: true, force: true })
    await this.machines.boot(host)
    await this.beforeAgent(machine)
    machine.agent = this.startAgain(name, host)
  }
}
