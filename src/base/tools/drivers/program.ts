import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { findSystemProgram } from './user-accounts.ts'

const COMMAND_MS_MAX = 10_000
/** The maximum size of a command's output, which is enough for about 600,000 lines from `ss`. */
const OUTPUT_BYTES_MAX = 64 * 2 ** 20

/**
 * Runs a system program.
 * @returns its standard output
 * @throws an error with the first lines of its standard error
 */
export function runProgram(program: string, ...args: string[]): Promise<string> {
  const options = { timeout: COMMAND_MS_MAX, maxBuffer: OUTPUT_BYTES_MAX, env: { LC_ALL: 'C' } }
  return new Promise((resolve, reject) => {
    execFile(findSystemProgram(program), args, options, (cause, stdout, stderr) => {
      if (cause === null) return resolve(stdout)
      const fallbackReason = cause.killed
        ? `it did not finish within ${COMMAND_MS_MAX / 1000} s`
        : cause.message
      const reason = stderr.trim().split('\n').slice(0, 3).join('; ') || fallbackReason
      reject(new Error(`${program}: ${reason.slice(0, 300)}`, { cause }))
    })
  })
}

export function hasProgram(program: string): boolean {
  return existsSync(findSystemProgram(program))
}
