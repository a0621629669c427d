/**
 * A test tier for `muster deploy`. Each host runs a real sshd and an agent, and a directory called
 * `laptop` stands in for the user's machine and holds the repositories. Because the hosts have no
 * systemd, they count as set up by hand. Requires root.
 */
import { execFileSync } from 'node:child_process'
import {
  chmodSync,
  copyFileSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { Machines } from './machines.ts'
import { MUSTER, programPath, RUNTIMES, SHOP_APP } from './programs.ts'
import { TestProcess } from './test-process.ts'
import { linesOf, type MusterConfig, Tier, type TierAgent } from './tier.ts'
import { eventually } from './wait.ts'

/** All hosts use the same state directory path, because otherwise each would need its own build. */
const STATE_DIR = '/run/state'
/** The hosts mount the test's directory here, because an application can't see the host's /tmp. */
const SHARED = '/run/test'
/**
 * Gives each host its own /etc and /opt, so that it has its own users and runtimes and keeps them
 * across reboots.
 */
const MOUNTS = `for name in etc opt; do
  mkdir -p "$0/$name" "$0/$name-work"
  mount -t overlay -o "lowerdir=/$name,upperdir=$0/$name,workdir=$0/$name-work" overlay /$name
done
mount -t tmpfs tmpfs /run && mount -t tmpfs tmpfs /var/log && mkdir /run/sshd
mkdir -p "$1" ${STATE_DIR} && mount --bind "$1" ${STATE_DIR}
mkdir ${SHARED} && mount --bind "$0/.." ${SHARED}`

/** The result of a command that ran on the user's machine. */
export interface Ended {
  readonly status: number | null
  readonly output: string
}

/** Host N is named `host-N`, and host 1 is the load balancer. */
export class DeployTier implements AsyncDisposable {
  readonly tier: Tier
  readonly machines: Machines
  readonly #agents = new Map<number, TierAgent>()
  readonly #commands: TestProcess[] = []
  readonly #balancerConfig: MusterConfig

  private constructor(machines: Machines, tier: Tier, balancerConfig: MusterConfig) {
    this.#balancerConfig = balancerConfig
    this.machines = machines
    this.tier = tier
  }

  /** @param balancerConfig Extra sections for the configuration of the load balancer's agent. */
  static async open(hosts: readonly number[], balancerConfig: MusterConfig = {}): Promise<DeployTier> {
    const machines = await Machines.open(hosts, 'lan')
    const fleet = new DeployTier(machines, await Tier.open(machines), balancerConfig)
    try {
      fleet.#prepareLaptop()
      await Promise.all(hosts.map(host => fleet.#start(host)))
    } catch (failure) {
      await fleet[Symbol.asyncDispose]()
      throw failure
    }
    return fleet
  }

  /** The environment variables that the sample application needs. */
  get env(): Record<string, string> {
    return { LEDGER: `${SHARED}/shop.ledger`, MIGRATIONS: `${SHARED}/migrations` }
  }

  /** Translates a path in the test's directory into the path that applications on the hosts see. */
  onHosts(path: string): string {
    return path.replace(this.tier.directory, SHARED)
  }

  /** The versions whose migration has run. */
  migrations(): string[] {
    return linesOf(this.#path('migrations'))
  }

  agent(host: number): TierAgent {
    const agent = this.#agents.get(host)
    if (agent === undefined) throw new Error(`there is no host ${host}`)
    return agent
  }

  destination(host: number): string {
    return `root@${this.tier.ip(host)}`
  }

  /** Returns the directory of an application's repository. */
  folderOf(application: string): string {
    return this.#path('laptop', application)
  }

  /** Commits a sample program and a `version` file to the application's repository. */
  commit(application: string, version: string, program = SHOP_APP): void {
    const cwd = this.folderOf(application)
    mkdirSync(cwd, { recursive: true })
    copyFileSync(program, join(cwd, program === SHOP_APP ? 'app.js' : basename(program)))
    writeFileSync(join(cwd, 'version'), version)
    const git = (...args: string[]) => execFileSync('git', args, { cwd, stdio: 'pipe' })
    git('init')
    writeFileSync(join(cwd, '.git/info/exclude'), '.env.muster\n')
    git('add', '.')
    git(
      '-c',
      'user.name=test',
      '-c',
      'user.email=test@example.org',
      'commit',
      '--allow-empty',
      '-m',
      version,
    )
  }

  /** Writes an application's `muster.yaml`. */
  configure(application: string, hosts: readonly number[], services: object, more: object = {}): void {
    const head = {
      name: application,
      hosts: hosts.map(host => this.destination(host)),
      // A host that was set up by hand can't be made a load balancer.
      balancers: hosts.includes(1) ? [this.destination(1)] : undefined,
    }
    mkdirSync(this.folderOf(application), { recursive: true })
    writeFileSync(
      join(this.folderOf(application), 'muster.yaml'),
      JSON.stringify({ ...head, services, ...more }),
    )
  }

  /** Returns the command that runs `muster` on the user's machine, in an application's directory. */
  commandOf(application: string, args: readonly string[], env: Record<string, string> = {}): string[] {
    const own = {
      PATH: `${this.#path('laptop/bin')}:${process.env['PATH']}`,
      XDG_CACHE_HOME: this.#path('laptop'),
    }
    const pairs = Object.entries({ ...own, ...env }).map(pair => pair.join('='))
    return ['env', '-C', this.folderOf(application), ...pairs, process.execPath, MUSTER, ...args]
  }

  /** Starts `muster` on the user's machine, in an application's directory. */
  start(application: string, args: readonly string[], env: Record<string, string> = {}): TestProcess {
    const started = new TestProcess(this.commandOf(application, args, env))
    this.#commands.push(started)
    return started
  }

  /** Runs `muster` on the user's machine, and waits for it to exit. */
  async muster(
    application: string,
    args: readonly string[],
    env: Record<string, string> = {},
  ): Promise<Ended> {
    const started = this.start(application, args, env)
    return { status: await started.exited, output: started.output }
  }

  /** Restarts a host's agent after it has exited. */
  startAgent(host: number, env: Record<string, string> = {}): TierAgent {
    this.#agents.set(host, this.tier.startAgain(`host-${host}`, host, env))
    return this.agent(host)
  }

  /**
   * Powers a host back on, and waits for its agent.
   * @param isAlone True if there is no other host for the agent to join.
   */
  async boot(host: number, isAlone = false): Promise<void> {
    await this.machines.boot(host)
    // On a real host, the run directory is in /run, so it doesn't survive a reboot.
    execFileSync('rm', ['-rf', join(this.agent(host).directory, 'r')])
    await this.#start(host, isAlone)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#commands.map(command => command.killAndWait('SIGKILL')))
    await this.tier[Symbol.asyncDispose]()
  }

  #path(...names: string[]): string {
    return join(this.tier.directory, ...names)
  }

  #prepareLaptop(): void {
    chmodSync(this.tier.directory, 0o755)
    for (const path of Object.values(this.env).map(each => this.#path(basename(each)))) {
      writeFileSync(path, '')
      chmodSync(path, 0o666)
    }
    for (const folder of ['laptop/bin', 'bin']) mkdirSync(this.#path(folder), { recursive: true })
    mkdirSync(this.#path('laptop/muster'))
    for (const name of existsSync(RUNTIMES) ? readdirSync(RUNTIMES) : [])
      symlinkSync(join(RUNTIMES, name), this.#path('laptop/muster', name))
    symlinkSync(MUSTER, this.#path('bin/muster'))
    const key = this.#path('key')
    execFileSync('ssh-keygen', ['-q', '-t', 'ed25519', '-N', '', '-f', key])
    writeFileSync(this.#path('known_hosts'), `* ${readFileSync(`${key}.pub`, 'utf8')}`)
    const config = `IdentityFile ${key}\nUserKnownHostsFile ${this.#path('known_hosts')}\nStrictHostKeyChecking yes\n`
    writeFileSync(this.#path('ssh_config'), config)
    // `ssh` ignores HOME and reads its configuration from the real home directory, so wrap it to pass
    // `-F`.
    const ssh = `#!/bin/sh\nexec ${programPath('ssh')} -F ${this.#path('ssh_config')} "$@"\n`
    writeFileSync(this.#path('laptop/bin/ssh'), ssh, { mode: 0o755 })
  }

  async #start(host: number, isAlone = false): Promise<void> {
    const { tier } = this
    const folders = [this.#path(`system-${host}`), this.#path(`host-${host}`, 's')]
    await this.machines.processes(host).exec('sh', '-ec', MOUNTS, ...folders)
    const balancer = { stats: false, frontends: { http: { bind: `:${tier.ports.site}` } }, pools: {} }
    const cluster = { join: host === 1 ? [] : [tier.gossip(1)] }
    const agent = tier.muster(`host-${host}`, host, {
      cluster,
      state_dir: STATE_DIR,
      ...(host === 1 && { balancer, ...this.#balancerConfig }),
    })
    this.#agents.set(host, agent)
    const path = `${this.#path('bin')}:${dirname(process.execPath)}:/usr/sbin:/usr/bin:/sbin:/bin`
    const settings = [
      `HostKey ${this.#path('key')}`,
      `AuthorizedKeysFile ${this.#path('key.pub')}`,
      'StrictModes no',
      'PidFile none',
      // Set HOME so that the shell doesn't run the startup files of this machine's root user.
      `SetEnv HOME=${agent.directory} PATH=${path} MUSTER_API_SOCKET=${agent.socket}`,
    ]
    const options = settings.flatMap(setting => ['-o', setting])
    const sshd = tier.run(
      `sshd-${host}`,
      [programPath('sshd'), '-De', '-f', '/dev/null', ...options],
      {},
      host,
    )
    await sshd.untilOutput('listening')
    await eventually(
      () => agent.status(),
      ({ members }) => host === 1 || isAlone || members.alive > 1,
    )
  }
}
