/** Runs Debian's ZooKeeper on a host of a tier, and gives access to its command-line client. */
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { CertificateFiles } from './certificates.ts'
import type { TestProcess } from './test-process.ts'
import type { Tier } from './tier.ts'
import { until } from './wait.ts'

const CLIENT = '/usr/share/zookeeper/bin/zkCli.sh'
const JARS = ['zookeeper', 'slf4j-simple', 'netty-codec'].map(name => `/usr/share/java/${name}.jar`)
/** These flags halve Java's startup time. */
const JAVA_FLAGS = ['-Xmx128m', '-XX:+UseSerialGC', '-XX:TieredStopAtLevel=1', '-XX:-UsePerfData']

interface ZooKeeperOptions {
  /** The host number. Default: 1. */
  readonly host?: number
  /** The host numbers of all members of the ensemble. */
  readonly members?: readonly number[]
  /**
   * Makes ZooKeeper also accept TLS connections at `tlsAddress`, where it requires a client
   * certificate.
   */
  readonly tls?: CertificateFiles
}

export class ZooKeeper {
  /** Such as `127.0.0.1:2181`. */
  readonly address: string
  readonly tlsAddress: string
  readonly #tier: Tier
  readonly #options: ZooKeeperOptions
  readonly #host: number
  readonly #name: string
  #process: TestProcess | undefined

  private constructor(tier: Tier, options: ZooKeeperOptions) {
    this.#tier = tier
    this.#options = options
    this.#host = options.host ?? 1
    this.#name = `zookeeper-${this.#host}`
    this.address = `${tier.ip(this.#host)}:2181`
    this.tlsAddress = `${tier.ip(this.#host)}:2281`
  }

  /**
   * Resolves once a standalone server is serving clients. A member of an ensemble is only listening at
   * that point. The server is stopped with the tier.
   */
  static async start(tier: Tier, options: ZooKeeperOptions = {}): Promise<ZooKeeper> {
    if (!existsSync(CLIENT)) throw new Error('ZooKeeper is missing: apt-get install zookeeper')
    const zookeeper = new ZooKeeper(tier, options)
    await zookeeper.startEmpty()
    return zookeeper
  }

  /** Runs commands in one `zkCli.sh` session, and returns the output, including any error messages. */
  async cli(...lines: string[]): Promise<string> {
    const script = `printf '%s\\n' "$@" quit | JVMFLAGS='${JAVA_FLAGS.join(' ')}' ${CLIENT} -server "$0"`
    const client = this.#tier.spawn(['sh', '-c', script, this.address, ...lines], {}, this.#host)
    await client.exited
    return client.output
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
    const directory = join(this.#tier.directory, this.#name)
    rmSync(directory, { recursive: true, force: true })
    mkdirSync(directory)
    writeFileSync(join(directory, 'myid'), String(this.#host))
    writeFileSync(join(directory, 'zoo.cfg'), this.#settings(directory).join('\n'))
    const main = ['org.apache.zookeeper.server.quorum.QuorumPeerMain', join(directory, 'zoo.cfg')]
    const command = ['java', ...JAVA_FLAGS, '-cp', JARS.join(':'), ...main]
    const started = this.#tier.run(this.#name, command, {}, this.#host)
    this.#process = started
    const sign = this.#options.members === undefined ? 'ContainerManager - Using' : 'LOOKING'
    await until(() => started.output.includes(sign) || started.child.exitCode !== null)
    if (started.child.exitCode !== null) throw new Error(`ZooKeeper has ended:\n${started.output}`)
  }

  #settings(directory: string): string[] {
    const { members = [], tls } = this.#options
    const ip = this.#tier.ip(this.#host)
    const lines = [
      `dataDir=${directory}`,
      'tickTime=2000',
      'initLimit=30',
      'syncLimit=30',
      'preAllocSize=1024',
      'admin.enableServer=false',
      'clientPort=2181',
      `clientPortAddress=${ip}`,
      ...members.map(host => `server.${host}=${this.#tier.ip(host)}:2888:3888`),
    ]
    if (tls === undefined) return lines
    const keyStore = join(directory, 'both.pem')
    writeFileSync(keyStore, Buffer.concat([readFileSync(tls.key_file), readFileSync(tls.cert_file)]))
    return [
      ...lines,
      'secureClientPort=2281',
      `secureClientPortAddress=${ip}`,
      'serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory',
      `ssl.keyStore.location=${keyStore}`,
      `ssl.trustStore.location=${tls.ca_file}`,
      'ssl.hostnameVerification=false', // Clients connect from 127.0.0.1.
    ]
  }
}
