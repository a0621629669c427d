/** Runs Debian's BIND with the zone example.org, which accepts dynamic updates signed with a key. */
import { type ChildProcess, spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { Resolver } from 'node:dns/promises'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { programPath } from './programs.ts'
import { eventually } from './wait.ts'

export class Bind implements AsyncDisposable {
  /** The TSIG key, in the format that `nsupdate` expects. */
  readonly key: string
  readonly resolver = new Resolver({ timeout: 1_000 })
  readonly #folder = mkdtempSync(join(tmpdir(), 'muster-bind-'))
  readonly #process: ChildProcess

  private constructor(ip: string, port: number, records: readonly string[]) {
    const secret = randomBytes(32).toString('base64')
    this.key = `hmac-sha256:muster ${secret}`
    const zone = ['$TTL 30', '@ SOA ns admin 1 60 60 60 1', '@ NS ns', `ns A ${ip}`, ...records, '']
    writeFileSync(join(this.#folder, 'zone'), zone.join('\n'))
    writeFileSync(
      join(this.#folder, 'named.conf'),
      `options { directory "${this.#folder}"; pid-file none; session-keyfile none; recursion no; dnssec-validation no;
        listen-on port ${port} { ${ip}; }; listen-on-v6 { none; }; };
      controls {};
      key muster { algorithm hmac-sha256; secret "${secret}"; };
      zone example.org { type primary; file "zone"; allow-update { key muster; }; };`,
    )
    const command = [programPath('named'), '-g', '-n', '1', '-c', join(this.#folder, 'named.conf')]
    this.#process = spawn('setpriv', ['--pdeathsig', 'KILL', ...command], { stdio: 'ignore' })
    this.resolver.setServers([`${ip}:${port}`])
  }

  /** @param records lines of a zone file, such as `shop A 203.0.113.10` */
  static async start(ip: string, port: number, records: readonly string[]): Promise<Bind> {
    const bind = new Bind(ip, port, records)
    await eventually(() => bind.resolver.resolve4('ns.example.org'), Boolean)
    return bind
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#process.kill('SIGKILL')) await once(this.#process, 'exit')
    rmSync(this.#folder, { recursive: true })
  }
}
