/** The output of a deploy: one line for each host and step. The whole output goes into a file. */
import { appendFileSync, mkdirSync, writeFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { dirname, join } from 'node:path'
import { printableLines } from '../output/table.ts'

/** Secrets below this length are not masked, because they would match ordinary words. */
const SECRET_LENGTH_MIN = 6

export function cacheFolder(): string {
  return join(process.env['XDG_CACHE_HOME'] || join(homedir(), '.cache'), 'muster')
}

export class Terminal {
  /** The file with the whole output of the last deploy. Undefined if it cannot be written. */
  logPath: string | undefined
  readonly #isVerbose: boolean
  readonly #width: number
  #secrets: readonly string[] = []
  #hasProgress = false

  /** @param labels the names that stand before lines */
  constructor(application: string, labels: readonly string[], options: { readonly verbose?: boolean }) {
    this.#isVerbose = options.verbose === true
    this.#width = Math.max(...labels.map(label => label.length))
    try {
      const path = join(cacheFolder(), `deploy-${application}.log`)
      mkdirSync(dirname(path), { recursive: true, mode: 0o700 })
      writeFileSync(path, '', { mode: 0o600 })
      this.logPath = path
    } catch {
      this.logPath = undefined
    }
  }

  /** Replaces these values by `***` from now on, also where a build or an application prints them. */
  hide(secrets: readonly string[]): void {
    const lines = secrets.flatMap(secret => secret.split(/\r?\n/))
    this.#secrets = lines
      .filter(line => line.length >= SECRET_LENGTH_MIN)
      .sort((a, b) => b.length - a.length)
  }

  /** Prints lines that stay. @param label the host that they are about */
  say(text: string, label?: string): void {
    const lines = this.#log(this.safe(text), label)
    this.#showProgress('')
    process.stderr.write(`${lines}\n`)
  }

  /** Shows what happens now. On a terminal, the next line replaces it. Elsewhere, only `--verbose` prints it. */
  progress(text: string, label?: string): void {
    if (this.#isVerbose) this.say(text, label)
    else this.#showProgress(this.#log(text, label))
  }

  safe(text: string): string {
    // eslint-disable-next-line no-control-regex -- the colours of a build
    const plain = text.replace(/\x1b\[[\d;?]*[A-Za-z]|\r/g, '')
    return printableLines(this.#secrets.reduce((rest, secret) => rest.replaceAll(secret, '***'), plain))
  }

  #log(text: string, label: string | undefined): string {
    const prefix = label === undefined ? '' : `${label.padEnd(this.#width)}  `
    const lines = this.safe(prefix + text.replaceAll('\n', `\n${' '.repeat(prefix.length)}`))
    try {
      if (this.logPath !== undefined) appendFileSync(this.logPath, `${lines}\n`)
    } catch {
      this.logPath = undefined
    }
    return lines
  }

  #showProgress(line: string): void {
    const { isTTY, columns } = process.stderr
    if (!isTTY || process.env['TERM'] === 'dumb' || (line === '' && !this.#hasProgress)) return
    process.stderr.write(`\r\x1b[K${line.replace(/[\t\n]/g, ' ').slice(0, (columns || 80) - 1)}`)
    this.#hasProgress = line !== ''
  }
}
