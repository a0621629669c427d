/** A real rsyslog that receives logs. */
import { copyFileSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { freshNet } from './namespaces.ts'
import { programPath } from './programs.ts'
import { TestProcess } from './test-process.ts'
import { linesOf } from './tier.ts'
import { until } from './wait.ts'

const RELP_PORT = 2514
const TCP_PORT = 5514
/**
 * The rsyslog properties, in the same order as the fields of `SyslogMessage`. Tabs can safely separate
 * them, because rsyslog escapes a tab in a message as `#011`.
 */
const PROPERTIES =
  'pri-text timereported:::date-rfc3339 hostname app-name procid msgid structured-data msg'

/** A message as rsyslog parsed it. */
export interface SyslogMessage {
  /** Such as `local0.info`. */
  readonly priority: string
  readonly time: string
  readonly host: string
  readonly service: string
  readonly instance: string
  readonly dataset: string
  readonly fields: string
  readonly text: string
}

/** Listens for RELP and TCP, and writes each message to a file before acknowledging it. */
export class Rsyslog implements AsyncDisposable {
  readonly directory = mkdtempSync(join(tmpdir(), 'rsyslog-'))
  /** The output file, which has one line for each message. */
  readonly file = join(this.directory, 'messages')
  readonly ip: string
  #process: TestProcess | undefined

  /** @param relpOptions Extra parameters for the `imrelp` input. */
  constructor(ip = `${freshNet()}.1`, relpOptions = '') {
    this.ip = ip
    const format = PROPERTIES.split(' ').map(name => `%${name}%`)
    const lines = [
      'module(load="imrelp") module(load="imtcp")',
      `template(name="all" type="string" string="${format.join('\t')}\\n")`,
      `ruleset(name="got" queue.type="Direct") { action(type="omfile" file="${this.file}" template="all") }`,
      `input(type="imrelp" address="${ip}" port="${RELP_PORT}" ruleset="got" ${relpOptions})`,
      `input(type="imtcp" address="${ip}" port="${TCP_PORT}" ruleset="got")`,
      'action(type="omfile" file="/dev/stderr")',
    ]
    writeFileSync(join(this.directory, 'rsyslog.conf'), `${lines.join('\n')}\n`)
  }

  url(scheme: 'relp' | 'relp+tls' | 'tcp'): string {
    return `${scheme}://${this.ip}:${scheme === 'tcp' ? TCP_PORT : RELP_PORT}`
  }

  /** Starts rsyslog, and waits until it is listening. You can call this again after `end`. */
  async start(): Promise<this> {
    const started = startRsyslogd(this.directory)
    this.#process = started
    await until(
      () =>
        started.child.exitCode !== null || [RELP_PORT, TCP_PORT].every(port => listens(this.ip, port)),
    )
    if (started.child.exitCode !== null) throw new Error(`rsyslogd has ended: ${started.output}`)
    return this
  }

  async end(signal: NodeJS.Signals): Promise<void> {
    await this.#process?.killAndWait(signal)
  }

  /**
   * Suspends rsyslog, and waits until all its threads have stopped. On a busy machine, they can keep
   * acknowledging messages for a while after the signal was sent.
   */
  async freeze(): Promise<void> {
    const child = this.#process?.child
    if (child?.kill('SIGSTOP') !== true) throw new Error('rsyslogd is not running')
    const threads = `/proc/${child.pid}/task`
    const isStopped = (id: string) =>
      linesOf(`${threads}/${id}/status`).some(line => line.startsWith('State:\tT'))
    await until(() => readdirSync(threads).every(isStopped))
  }

  messages(): SyslogMessage[] {
    return linesOf(this.file).map(line => {
      const [priority = '', time = '', host = '', service = '', ...more] = line.split('\t')
      const [instance = '', dataset = '', fields = '', text = ''] = more
      return { priority, time, host, service, instance, dataset, fields, text }
    })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.end('SIGKILL')
    rmSync(this.directory, { recursive: true, force: true })
  }
}

/**
 * Starts rsyslogd with the `rsyslog.conf` in a directory. It runs a copy of the program, because
 * Ubuntu's AppArmor profile denies the original access to that directory.
 */
export function startRsyslogd(directory: string): TestProcess {
  const program = join(directory, 'rsyslogd')
  copyFileSync(programPath('rsyslogd'), program)
  return new TestProcess([program, '-n', '-iNONE', '-f', join(directory, 'rsyslog.conf')])
}

/**
 * Checks the kernel's socket table, because a test connection would make rsyslog log a broken session.
 */
function listens(ip: string, port: number): boolean {
  const hex = Buffer.from(ip.split('.').map(Number).reverse()).toString('hex')
  const entry = `${hex}:${port.toString(16).padStart(4, '0')} 00000000:0000 0A`.toUpperCase()
  return linesOf('/proc/net/tcp').some(line => line.includes(entry))
}
