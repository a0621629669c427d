import { FILES, run, sh } from './shell.ts'

const HOST_SCRIPT = 'test/booted/host.sh'

/** The virtual IP. Every domain resolves to it. */
export const ADDRESS = '10.0.0.1'

/** Sets a host up like a freshly rented server, and makes it use the test's certificate authority. */
const SET_UP = `apt-get install -qq -y --no-install-recommends openssh-server
install -D /mnt/key.pub /root/.ssh/authorized_keys
echo 10.0.0.100 acme-v02.api.letsencrypt.org >>/etc/hosts
echo "127.0.0.1 localhost $(cat /etc/hostname)" >>/etc/hosts # or each start of a container waits 30 s for DNS
mkdir /etc/systemd/system/muster.service.d
printf '[Service]\\nEnvironment=NODE_EXTRA_CA_CERTS=/mnt/trusted.crt\\n' >/etc/systemd/system/muster.service.d/authority.conf`

/** A booted Debian system with systemd, in the network of `site.sh`. Its disk survives a power loss. */
export class Host {
  readonly name: string
  readonly ip: string
  readonly mac: string
  readonly #diskSize: string
  readonly #variables: string
  /** The PID of a process that runs on the host. */
  protected pid = ''

  /**
   * @param number The last byte of the host's IP address, from 10 to 99. The gateway's is 100.
   * @param options.disk The size of the disk, or `shared` to use this machine's disk, which doesn't
   *   count toward the host's memory.
   * @param options.variables Environment variables for boot-root.sh.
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

  /** The directory that holds everything the host has written. */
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

  /** Kills all of the host's processes, if it is powered on. No packet tells its peers about this. */
  async cutPower(): Promise<void> {
    await sh(`sh ${HOST_SCRIPT} cut-power ${this.name}`)
  }

  /** Shuts the host down cleanly. */
  async powerOff(): Promise<void> {
    await sh(`sh ${HOST_SCRIPT} power-off ${this.name}`)
  }

  /** Cuts the power and deletes the host's disk. Call `setUp` to reinstall the host. */
  async destroy(): Promise<void> {
    await this.cutPower()
    await sh(`umount -l ${this.disk}; rm -r --one-file-system ${this.disk}`)
  }

  /** Runs a shell script on the host, and returns its output. Throws if a line fails. */
  sh(lines: string): Promise<string> {
    return sh(lines, this.#shell)
  }

  /** Runs a command on the host. Never throws. */
  run(command: string): ReturnType<typeof run> {
    return run(...this.#shell, command)
  }

  get #shell(): string[] {
    return ['sh', HOST_SCRIPT, 'on', this.name]
  }
}
