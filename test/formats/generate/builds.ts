/** The builds of the commits in commits.txt, and the differences between their commands and settings. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { basename } from 'node:path'
import { muster } from '../../booted/laptop.ts'
import { ACCEPT, runAccepting } from '../../support/accepting.ts'

const TABLE = readFileSync(`${import.meta.dirname}/commits.txt`, 'utf8')
export const FORMATS = (TABLE.match(/^\d+/gm) ?? []).map(Number)

export class Build {
  readonly format: number
  readonly commit: string
  /** Contains the files of the npm package, and the Debian package as `muster.deb`. */
  readonly directory: string

  /** Builds the format's commit unless it is cached, which needs access to the npm registry. */
  constructor(format: number) {
    this.format = format
    const script = `${import.meta.dirname}/build.sh`
    this.directory = execFileSync('sh', [script, String(format)], { encoding: 'utf8' }).trim()
    this.commit = basename(this.directory)
  }

  /** The settings of a service that turn off the limits per client. */
  get withoutClientLimits(): object {
    return this.format === 0 ? { visitor_limits: false } : { client_limits: false }
  }

  /** The command that deploys without a canary check. */
  get deploy(): string {
    return `deploy ${this.format === 0 ? '--watch-for' : '--canary-time'} 0`
  }

  /** The command that deploys, and agrees to set aside the files that are outside the volumes. */
  get deployAndSetAside(): string {
    return `${this.deploy} ${this.format === 0 ? '--set-aside' : ACCEPT}`
  }

  /** The command that restores the latest snapshots. In format 0, a restore is also a deploy. */
  get restore(): string {
    return this.format === 0 ? 'restore --yes --watch-for 0' : 'restore --yes'
  }
}

/**
 * Runs a command of the build that is installed on the operator's machine, and prints it.
 * @returns its output
 * @throws if it fails
 */
export async function runMuster(application: string, command: string): Promise<string> {
  const { status, output } = await runAccepting(command.split(' '), words =>
    muster(application, ...words),
  )
  console.log(`[${Math.round(process.uptime())} s] ${application}$ muster ${command}\n${output}`)
  assert.equal(status, 0, `muster ${command} has FAILED`)
  return output
}
