import type { AgentConfig } from '../../config/index.ts'
import { formatAddress } from '../../base/tools/index.ts'
import { type Console, printLine } from './console.ts'

/** Prints what Serf 0.10 prints when its agent has started. */
export function printRunning(console: Console, config: AgentConfig): void {
  printLine(console, '==> Starting Serf agent RPC...')
  printLine(console, '==> Serf agent running!')
  for (const line of bannerLines(config)) printLine(console, `    ${line}`)
  const { join, replay } = config.cluster
  if (join.length > 0) printLine(console, `==> Joining cluster...(replay: ${replay})`)
  printLine(console, '\n==> Log data will now stream in as it occurs:\n')
}

function bannerLines({ node, cluster }: AgentConfig): string[] {
  const { bind, advertise, rpc, keys, profile, compress, discover } = cluster
  const rows: [string, string][] = [
    ['Node name', `'${node.name}'`],
    ['Bind addr', `'${formatAddress(bind)}'`],
    ['Advertise addr', advertise === undefined ? '' : `'${formatAddress(advertise)}'`],
    ['RPC addr', rpc === false ? '' : `'${formatAddress(rpc)}'`],
    ['Encrypted', String(keys !== undefined)],
    ['Snapshot', 'true'], // Muster always keeps a snapshot
    ['Profile', profile],
    ['Message Compression Enabled', String(compress)],
    ['mDNS cluster', discover ?? ''],
  ]
  const shown = rows.filter(([, value]) => value !== '')
  // Serf does not indent `Advertise addr`.
  return shown.map(
    ([label, value]) => `${label === 'Advertise addr' ? label : label.padStart(27)}: ${value}`,
  )
}

/** Maximum number of log lines kept until the agent runs, as in Serf. Later lines are lost. */
const WAITING_LINES_MAX = 512

/** Prints the log as Serf's agent does: indented, and only when the agent runs. */
export class DelayedLog {
  readonly #print: (text: string) => void
  readonly #waitingLines: string[] = []
  #isPrinting = false
  #prefix = '    '

  constructor(print: (text: string) => void) {
    this.#print = print
  }

  write(line: string): void {
    if (this.#isPrinting) this.#print(`${this.#prefix}${line}`)
    else if (this.#waitingLines.length < WAITING_LINES_MAX) this.#waitingLines.push(line)
  }

  /**
   * Makes `listener` the only listener for errors of standard output. The earlier listeners would end
   * the process.
   */
  on(event: 'error', listener: () => void): void {
    process.stdout.removeAllListeners(event).on(event, listener)
  }

  /**
   * Prints the waiting lines. Afterwards, `write` prints each line at once.
   * @param isText false for a log in JSON, which is not indented
   */
  startPrinting(isText: boolean): void {
    if (!isText) this.#prefix = ''
    this.#isPrinting = true
    for (const line of this.#waitingLines.splice(0)) this.write(line)
  }
}
