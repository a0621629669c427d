/**
 * Prints the output of a deploy, with one line for each host and step, and also saves the complete
 * output in a log file.
 */
import { appendFileSync, mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import {
  APPLICATION_FILE,
  type ApplicationSpec,
  formatFileOption,
  toHostLabel,
} from '../../application/index.ts'
import { formatDuration, hideKnownSecrets, printableLines, shorten } from '../../base/tools/index.ts'
import {
  getCacheDirectory,
  isUndeterminedRemark,
  isRefusal,
  manualDirectory,
  type Output,
  type Remark,
  remarkText,
  type MessageContext,
} from '../../deploy/index.ts'

/**
 * When the output isn't a terminal, a command that has been silent for this long prints what it is
 * currently doing.
 */
const HEARTBEAT_MS = 30_000

export class Terminal implements Output, Disposable {
  readonly wording: MessageContext
  /**
   * The log file with the complete output of the latest deploy. Undefined if the file can't be written.
   */
  logPath: string | undefined
  readonly #isVerbose: boolean
  readonly #width: number
  readonly #secrets: readonly string[]
  readonly #heartbeat = setInterval(() => this.#printHeartbeat(), HEARTBEAT_MS).unref()
  readonly #startMs = performance.now()
  #progress = ''

  /** The application's secrets are hidden in all output, including the output of a build. */
  constructor(application: ApplicationSpec, options: { readonly verbose?: boolean }) {
    const { name, secondFile = APPLICATION_FILE, hosts, secrets } = application
    this.wording = {
      application: name,
      file: secondFile,
      fileOption: formatFileOption(application),
      manual: manualDirectory(),
    }
    this.#secrets = secrets
    this.#isVerbose = options.verbose === true
    this.#width = Math.max(...hosts.map(({ destination }) => toHostLabel(destination).length))
    try {
      const path = join(getCacheDirectory(), `deploy-${name}.log`)
      mkdirSync(dirname(path), { recursive: true, mode: 0o700 })
      writeFileSync(path, '', { mode: 0o600 })
      this.logPath = path
    } catch {
      this.logPath = undefined
    }
  }

  /**
   * Prints permanent lines, which unlike a progress line aren't overwritten later.
   * @param label the host that the lines are about
   */
  say(text: string, label?: string): void {
    const lines = this.#formatAndLog(text, label)
    this.#showProgress('')
    this.#heartbeat.refresh()
    process.stderr.write(`${lines}\n`)
  }

  remark(remark: Remark): void {
    const prefix = isRefusal(remark)
      ? 'error: '
      : isUndeterminedRemark(remark)
        ? 'known only later: '
        : ''
    this.say(prefix + remarkText(remark, this.wording), 'host' in remark ? remark.host : undefined)
  }

  /**
   * Shows the current activity. On a terminal, the next line overwrites this one. With `--verbose`,
   * every progress line is printed permanently.
   */
  progress(text: string, label?: string): void {
    if (this.#isVerbose) this.say(text, label)
    else this.#showProgress(this.#formatAndLog(text, label))
  }

  /** Erases the progress line, so that other output isn't appended to it. */
  clearProgress(): void {
    this.#showProgress('')
  }

  /**
   * Prints a refusal without the `error:` prefix, because the operator is about to be asked how to
   * resolve it.
   */
  printRefusalForPrompt(remark: Remark): void {
    this.say(
      remarkText(remark, { ...this.wording, isAnswered: true }),
      'host' in remark ? remark.host : undefined,
    )
  }

  /** Returns `text` without ANSI escape sequences, control characters or the application's secrets. */
  sanitize(text: string): string {
    // eslint-disable-next-line no-control-regex -- the colours of a build
    const plain = text.replace(/\x1b\[[\d;?]*[A-Za-z]|\r/g, '')
    return printableLines(hideKnownSecrets(plain, this.#secrets))
  }

  [Symbol.dispose](): void {
    clearInterval(this.#heartbeat)
    this.clearProgress()
  }

  #formatAndLog(text: string, label: string | undefined): string {
    const prefix = label === undefined ? '' : `${label.padEnd(this.#width)}  `
    const lines = this.sanitize(
      prefix + this.sanitize(text).replaceAll('\n', `\n${' '.repeat(prefix.length)}`),
    )
    try {
      if (this.logPath !== undefined) appendFileSync(this.logPath, `${lines}\n`)
    } catch {
      this.logPath = undefined
    }
    return lines
  }

  #showProgress(line: string): void {
    const width = (process.stderr.columns || 80) - 1
    if (canRedraw() && line + this.#progress !== '')
      process.stderr.write(`\r\x1b[K${line.replace(/[\t\n]/g, ' ').slice(0, width)}`)
    this.#progress = line
  }

  #printHeartbeat(): void {
    const time = formatDuration(performance.now() - this.#startMs)
    if (!canRedraw())
      process.stderr.write(`${shorten(this.#progress || 'still working', 200)} (after ${time})\n`)
  }
}

function canRedraw(): boolean {
  return process.stderr.isTTY === true && process.env['TERM'] !== 'dumb'
}
