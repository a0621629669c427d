/**
 * Runs a Docker daemon on each machine of a tier, so that the sample application can run in containers.
 */
import { execFile, execFileSync } from 'node:child_process'
import {
  constants,
  existsSync,
  mkdirSync,
  openSync,
  readdirSync,
  readSync,
  rmdirSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { Socket } from 'node:net'
import { basename, join } from 'node:path'
import { promisify } from 'node:util'
import { dockerdCommand } from './docker-engine.ts'
import { programPath, ROOT } from './programs.ts'
import type { Tier } from './tier.ts'
import { eventually } from './wait.ts'

const run = promisify(execFile)
export const EMPTY_IMAGE = 'muster-empty'
/** A tar file without entries. */
const EMPTY_TAR = Buffer.alloc(1024)
const CGROUPS = '/sys/fs/cgroup'

/**
 * The containers use an empty image, so no registry is needed. They get Node and the application
 * through bind mounts from this machine. Requires root.
 */
export class HostEngines implements Disposable {
  readonly #tier: Tier
  /**
   * The parent cgroup of each host's containers. These need cleaning up, because Docker doesn't remove
   * them when its host loses power.
   */
  readonly #cgroups = new Set<string>()
  /**
   * The ledger is a named pipe, because a service with `scale` can only have read-only volumes, and a
   * pipe is writable even on a read-only mount.
   */
  readonly #ledger: { readonly path: string; readonly file: number; readonly reader: Socket }
  readonly #ends = new Map<number, Promise<unknown>>()
  #executed = ''

  constructor(tier: Tier) {
    this.#tier = tier
    const path = join(tier.directory, 'ledger')
    execFileSync('mkfifo', [path])
    const file = openSync(path, constants.O_RDWR | constants.O_NONBLOCK)
    const reader = new Socket({ fd: file, writable: false }).on('data', ids => {
      this.#executed += ids.toString()
    })
    this.#ledger = { path, file, reader }
    writeFileSync(this.#imagePath, EMPTY_TAR)
  }

  socketOf(host: number): string {
    return join(this.#directoryOf(host), 'socket')
  }

  /** The files and directories on this machine that a container needs in order to run `tier.webapp`. */
  get paths(): string[] {
    const { node } = this.#tier
    const paths = ['/usr', '/lib', '/lib64', node, ROOT, this.#ledger.path]
    return [...new Set(paths)].filter(existsSync)
  }

  /**
   * Converts the settings of a service that runs `tier.webapp` as a process into those of a container.
   */
  containerOf(service: { readonly env: object }): object {
    return {
      ...service,
      image: EMPTY_IMAGE,
      port: this.#tier.ports.web,
      env: { ...service.env, HOST: '0.0.0.0', SERVER_LEDGER: this.#ledger.path },
      volumes: this.paths.map(path => `${path}:${path}:ro`),
    }
  }

  /**
   * Starts Docker on a host that has just booted, and resolves once the image is available.
   * @param flags Extra flags for `dockerd`.
   */
  async start(
    host: number,
    flags: readonly string[] = [],
    env: Record<string, string> = {},
  ): Promise<void> {
    const directory = this.#directoryOf(host)
    const isNew = !existsSync(directory)
    mkdirSync(directory, { recursive: true })
    // On a real host, these are in /run, so they don't survive a reboot.
    for (const name of ['exec-root', 'pidfile', 'socket'])
      rmSync(join(directory, name), { recursive: true, force: true })
    const cgroup = `${basename(this.#tier.directory)}-${host}`
    this.#cgroups.add(cgroup)
    const cgroups = [`--cgroup-parent=/${cgroup}`, '--exec-opt=native.cgroupdriver=cgroupfs']
    const dockerd = this.#tier.run(
      `docker-${host}`,
      dockerdCommand(directory, ...cgroups, ...flags),
      env,
      host,
    )
    this.#ends.set(host, dockerd.exited)
    const hasEnded = () => dockerd.child.exitCode !== null || dockerd.child.signalCode !== null
    await eventually(async () => hasEnded() || (await this.docker(host, 'version')), Boolean)
    if (hasEnded()) throw new Error(`dockerd has ended:\n${dockerd.output.slice(-2000)}`)
    if (isNew) await this.docker(host, 'import', this.#imagePath, EMPTY_IMAGE)
  }

  /** Kills a host's `dockerd`. Its containers keep running. */
  async kill(host: number): Promise<void> {
    await this.#tier.signal(`docker-${host}`, 'KILL', host)
    await this.#ends.get(host)
  }

  /** Runs a `docker` command against a host's daemon, and returns its output. */
  async docker(host: number, ...args: string[]): Promise<string> {
    return (await run(programPath('docker'), [`--host=unix://${this.socketOf(host)}`, ...args])).stdout
  }

  /** Returns the number of containers that are running on a host. */
  async containers(host: number): Promise<number> {
    return (await this.docker(host, 'ps', '--quiet')).split('\n').filter(Boolean).length
  }

  /** Returns the IDs of all POST requests that the containers have executed. */
  executed(): string[] {
    const rest = Buffer.alloc(2 ** 16)
    try {
      this.#executed += rest.toString('utf8', 0, readSync(this.#ledger.file, rest))
    } catch {
      // The pipe is empty.
    }
    return this.#executed.split('\n').filter(Boolean)
  }

  /** Call this only after the machines have been stopped. */
  [Symbol.dispose](): void {
    this.#ledger.reader.destroy()
    // cgroup v2 has a single hierarchy at the root, while cgroup v1 has one in each subdirectory.
    const hierarchies = ['', ...readdirSync(CGROUPS)]
    for (const hierarchy of hierarchies)
      for (const cgroup of this.#cgroups) removeCgroup(join(CGROUPS, hierarchy, cgroup))
  }

  get #imagePath(): string {
    return join(this.#tier.directory, 'image.tar')
  }

  #directoryOf(host: number): string {
    return join(this.#tier.directory, `docker-${host}`)
  }
}

function removeCgroup(path: string): void {
  if (!existsSync(path)) return
  for (const entry of readdirSync(path, { withFileTypes: true }))
    if (entry.isDirectory()) removeCgroup(join(path, entry.name))
  rmdirSync(path)
}
