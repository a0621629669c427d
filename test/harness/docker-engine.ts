import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, mkdirSync, mkdtempSync, openSync, readFileSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { eventually } from './wait.ts'

/** An image with Debian's `busybox-static`: a shell, `httpd` and `nc`. */
export const IMAGE = 'muster-test'

const COMMAND_MS_MAX = 10_000
/** Mounts private, empty tmpfs directories for dockerd, which disappear with its mount namespace. */
const HIDDEN =
  'for d in /etc/docker /opt/containerd /run/docker; do mkdir -p $d; mount -t tmpfs tmpfs $d; done'

/**
 * Returns the command for a Docker daemon that keeps all its files in `directory`, and listens on
 * `directory/socket`.
 */
export function dockerdCommand(directory: string, ...flags: string[]): string[] {
  const paths = ['data-root', 'exec-root', 'pidfile'].map(name => `--${name}=${directory}/${name}`)
  const dockerd = ['dockerd', ...paths, `--host=unix://${directory}/socket`, ...flags]
  return ['unshare', '-m', 'sh', '-c', `${HIDDEN}; exec "$@"`, 'sh', ...dockerd]
}

/**
 * A Docker daemon for tests, with one small image. Only one daemon can run in a network namespace.
 * Requires root, and must run under `scripts/alone.sh`.
 */
export class TestEngine implements AsyncDisposable {
  readonly directory = mkdtempSync(join(tmpdir(), 'docker-'))
  readonly socket = join(this.directory, 'socket')
  #pid = 0
  /**
   * A file descriptor that keeps the first `dockerd`'s mount namespace alive. A `dockerd` that
   * restarted in a new namespace would reassign the IP addresses of running containers.
   */
  #mounts: number | undefined
  #exited: Promise<unknown> = Promise.resolve()

  static async start(): Promise<TestEngine> {
    const engine = new TestEngine()
    await engine.start()
    const root = join(engine.directory, 'image')
    mkdirSync(join(root, 'bin'), { recursive: true })
    execFileSync('cp', ['/bin/busybox', join(root, 'bin')])
    for (const name of ['sh', 'httpd', 'nc', 'sleep', 'tail', 'kill'])
      symlinkSync('busybox', join(root, 'bin', name))
    engine.docker(`import $(tar -C ${root} -cf ${root}.tar . && echo ${root}.tar) ${IMAGE}`)
    return engine
  }

  /** Starts `dockerd`. You can call this again after `kill`. */
  async start(): Promise<void> {
    await this.#exited // Docker 28 won't start while the killed daemon is still a zombie.
    const first = dockerdCommand(this.directory, '--live-restore')
    const again = [
      'nsenter',
      `--mount=/proc/${process.pid}/fd/${this.#mounts}`,
      ...first.slice(first.indexOf('dockerd')),
    ]
    const [program = '', ...argv] = this.#mounts === undefined ? first : again
    const log = openSync(join(this.directory, 'log'), 'a')
    const child = spawn(program, argv, {
      cwd: this.directory,
      stdio: ['ignore', log, log],
    })
    this.#pid = child.pid as number
    this.#exited = once(child, 'exit')
    await eventually(
      async () => {
        try {
          return this.docker('version')
        } catch {
          if (child.exitCode === null) return ''
          throw new Error(
            `dockerd ended:\n${readFileSync(join(this.directory, 'log'), 'utf8').slice(-2000)}`,
          )
        }
      },
      output => output !== '',
    )
    this.#mounts ??= openSync(`/proc/${this.#pid}/ns/mnt`, 'r')
  }

  /** Runs a `docker` command through a shell, and returns its output. */
  docker(command: string): string {
    const env = { ...process.env, DOCKER_HOST: `unix://${this.socket}` }
    return execFileSync('sh', ['-c', `docker ${command}`], {
      env,
      encoding: 'utf8',
      stdio: 'pipe',
      timeout: COMMAND_MS_MAX,
    }).trim()
  }

  removeContainers(): void {
    this.docker('ps -aq | xargs -r docker rm -f')
  }

  kill(signal: NodeJS.Signals): void {
    process.kill(this.#pid, signal)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.removeContainers()
    this.kill('SIGTERM')
    await this.#exited
    if (this.#mounts !== undefined) closeSync(this.#mounts)
    rmSync(this.directory, { recursive: true, force: true })
  }
}
