import { FILES, run, sh } from './shell.ts'

const HOST_SCRIPT = 'test/booted/host.sh'

/** The shared address. All names in DNS lead to it. */
export const ADDRESS = '10.0.0.1'

/** The state of a rented host, plus the test's authority. */
const SET_UP = `apt-get install -qq -y --no-install-recommends openssh-server
install -D /mnt/key.pub /root/.ssh/authorized_keys
echo 10.0.0.100 acme-v02.api.letsencrypt.org >>/etc/hosts
echo "127.0.0.1 localhost $(cat /etc/hostname)" >>/etc/hosts # or each start of a container waits 30 s for DNS
mkdir /etc/systemd/system/muster.service.d
printf '[Service]\\nEnvironment=NODE_EXTRA_CA_CERTS=/mnt/trusted.crt\\n' >/etc/systemd/system/muster.service.d/authority.conf`

/** A booted Debian with systemd, in the network of `site.sh`. Its disk outlasts a power loss. */
export class Host {
  readonly name: string
  readonly ip: string
  readonly mac: string
  readonly #diskSize: string
  readonly #variables: string
  /** A process on the host. */
  protected pid = ''

  /**
   * @param number 10 to 99. The address 100 of its network is the gateway
   * @param options.disk its size, or `shared` for this machine's disk, which does not count as the host's memory
   * @param options.variables for boot-root.sh
   */
  constructor(
    name: string,
    number: number,
    { network = '10.0.0', disk = '900m', variables = '' } = {},
  ) {
    this.name = name
    this.ip = `${network}.${number}`
    this.#diskSize = disk
    this.#variables = variables
    this.mac = `02:00:00:00:00:${number}`
  }

  /** The host's `/`, as this process sees it. */
  get root(): string {
    return `/proc/${this.pid}/root`
  }

  /** The file system that has all that the host has written. */
  get disk(): string {
    return `${FILES}/${this.name}`
  }

  async setUp(): Promise<void> {
    const source =
      this.#diskSize === 'shared' ? `--bind ${this.name}` : `-t tmpfs -o size=${this.#diskSize} tmpfs`
    await sh(`cd ${FILES}; mkdir ${this.name}; mount ${source} ${this.name}
      mkdir -p ${this.name}/upper/etc; cd ${this.name}/upper/etc; echo ${this.name} >hostname; cp ${FILES}/resolv.conf .`)
    await this.boot()
    await this.sh(SET_UP)
  }

  async boot(): Promise<void> {
    const { name, ip, mac, disk } = this
    const variables = `${this.#variables} BOOT_MAC=${mac} BOOT_GATEWAY=${ip.replace(/\d+$/, '100')} BOOT_KEEP=${disk}`
    await sh(`${variables} sh ${HOST_SCRIPT} boot ${name} ${ip}`)
    this.pid = await sh(`sh ${HOST_SCRIPT} pid ${name}`)
  }

  /** Kills all processes, if it has power. No packet says so. */
  async cutPower(): Promise<void> {
    await sh(`sh ${HOST_SCRIPT} cut-power ${this.name}`)
  }

  /** Shuts the system down in order. */
  async powerOff(): Promise<void> {
    await sh(`sh ${HOST_SCRIPT} power-off ${this.name}`)
  }

  /** Also deletes its disk. `setUp` then installs it anew. */
  async destroy(): Promise<void> {
    await this.cutPower()
    await sh(`umount -l ${this.disk}; rm -r --one-file-system ${this.disk}`)
  }

  /** Runs lines of the shell there. @returns the output. @throws if a line fails */
  sh(lines: string): Promise<string> {
    return sh(lines, this.#shell)
  }

  /** Runs a command there. Never throws. */
  run(command: string): ReturnType<typeof run> {
    return run(...this.#shell, command)
  }

  get #shell(): string[] {
    return ['sh', HOST_SCRIPT, 'on', this.name]
  }
}
