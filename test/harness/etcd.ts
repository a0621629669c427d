/** Debian's etcd on a host of a tier. */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import type { CertificateFiles } from './certificates.ts'
import { programPath } from './programs.ts'
import type { TestProcess } from './test-process.ts'
import type { Tier } from './tier.ts'
import { until } from './wait.ts'

interface EtcdOptions {
  /** The host number. Default: 1. */
  readonly host?: number
  /**
   * The host numbers of all etcd members. Start the members concurrently, because each one waits until
   * a leader is elected.
   */
  readonly members?: readonly number[]
  /** Makes etcd accept only TLS connections from clients, and require a client certificate. */
  readonly tls?: CertificateFiles
  readonly flags?: readonly string[]
}

export class Etcd {
  /** Such as `127.0.0.1:2379`. */
  readonly address: string
  readonly url: string
  readonly #tier: Tier
  readonly #options: EtcdOptions
  readonly #host: number
  readonly #name: string
  #process: TestProcess | undefined

  private constructor(tier: Tier, options: EtcdOptions) {
    this.#tier = tier
    this.#options = options
    this.#host = options.host ?? 1
    this.#name = `etcd-${this.#host}`
    this.address = `${tier.ip(this.#host)}:2379`
    this.url = `${options.tls === undefined ? 'http' : 'https'}://${this.address}`
  }

  /** Resolves once etcd is serving clients. It is stopped with the tier. */
  static async start(tier: Tier, options: EtcdOptions = {}): Promise<Etcd> {
    const etcd = new Etcd(tier, options)
    await etcd.startAgain()
    return etcd
  }

  /** Runs `etcdctl`. @returns its output */
  ctl(...args: string[]): Promise<string> {
    const { tls } = this.#options
    const files = tls ? ['--cacert', tls.ca_file, '--cert', tls.cert_file, '--key', tls.key_file] : []
    const timeouts = ['--dial-timeout=60s', '--command-timeout=60s']
    return this.#tier.exec(
      programPath('etcdctl'),
      '--endpoints',
      this.url,
      ...timeouts,
      ...files,
      ...args,
    )
  }

  signal(signal: string): Promise<void> {
    return this.#tier.signal(this.#name, signal, this.#host)
  }

  async kill(): Promise<void> {
    await this.signal('KILL')
    // nsenter stops itself when its child is stopped, so it has to be resumed before it can exit.
    if (this.#process?.child.kill('SIGCONT')) await this.#process.exited
  }

  async startEmpty(): Promise<void> {
    rmSync(join(this.#tier.directory, this.#name), { recursive: true, force: true })
    await this.startAgain()
  }

  async startAgain(): Promise<void> {
    const { members = [this.#host], tls, flags = [] } = this.#options
    const peer = (host: number) => `http://${this.#tier.ip(host)}:2380`
    const command = [
      programPath('etcd'),
      `--name=${this.#name}`,
      `--data-dir=${join(this.#tier.directory, this.#name)}`,
      `--listen-client-urls=${this.url}`,
      `--advertise-client-urls=${this.url}`,
      `--listen-peer-urls=${peer(this.#host)}`,
      `--initial-advertise-peer-urls=${peer(this.#host)}`,
      `--initial-cluster=${members.map(host => `etcd-${host}=${peer(host)}`).join()}`,
      // Short timeouts let a single member elect itself quickly. With several members, they would cause
      // the cluster to lose its leader on a busy machine.
      ...(members.length === 1 ? ['--heartbeat-interval=10', '--election-timeout=100'] : []),
      ...(tls ? [`--cert-file=${tls.cert_file}`, `--key-file=${tls.key_file}`] : []),
      ...(tls ? [`--trusted-ca-file=${tls.ca_file}`, '--client-cert-auth'] : []),
      ...flags,
    ]
    const started = this.#tier.run(this.#name, command, {}, this.#host)
    this.#process = started
    const serves = () => /serving (insecure )?client (requests|traffic)/.test(started.output)
    await until(() => serves() || started.child.exitCode !== null)
    if (!serves()) throw new Error(`etcd has ended:\n${started.output}`)
  }
}
