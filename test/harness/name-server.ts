/** Runs Debian's dnsmasq on host 1 of a tier, as the DNS server for domains that end in `.test`. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { programPath } from './programs.ts'
import type { TestProcess } from './test-process.ts'
import type { Tier } from './tier.ts'
import { until } from './wait.ts'

const PORT = 5354

export class NameServer {
  readonly address: string
  readonly #tier: Tier
  readonly #hostsFile: string
  #process: TestProcess | undefined

  constructor(tier: Tier) {
    this.#tier = tier
    this.address = `${tier.ip(1)}:${PORT}`
    this.#hostsFile = join(tier.directory, 'hosts')
  }

  /**
   * Starts dnsmasq with an empty hosts file.
   * @param flags Extra flags, such as `--srv-host=…`.
   */
  async start(...flags: string[]): Promise<void> {
    writeFileSync(this.#hostsFile, '')
    const started = this.#tier.run('dnsmasq', [
      programPath('dnsmasq'),
      '--no-daemon',
      '--conf-file=/dev/null',
      '--no-resolv',
      '--no-hosts',
      '--local=/test/',
      '--bind-interfaces',
      `--listen-address=${this.#tier.ip(1)}`,
      `--port=${PORT}`,
      `--addn-hosts=${this.#hostsFile}`,
      ...flags,
    ])
    this.#process = started
    await until(() => started.output.includes(`read ${this.#hostsFile}`), 'dnsmasq has started')
  }

  /**
   * Replaces all address records.
   * @param lines Lines in the format of /etc/hosts.
   */
  async setHosts(lines: readonly string[]): Promise<void> {
    writeFileSync(this.#hostsFile, lines.map(line => `${line}\n`).join(''))
    await this.#tier.signal('dnsmasq', 'HUP')
  }

  async kill(): Promise<void> {
    await this.#tier.signal('dnsmasq', 'KILL')
    await this.#process?.exited
  }
}
