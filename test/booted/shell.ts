import { execFile } from 'node:child_process'

/** The directory that `site.sh` created. It is mounted on the hosts as /mnt. */
export const FILES = process.env['SITE_FILES'] ?? ''

/** Runs a command until it exits, for at most five minutes. Never throws. */
export function run(...[program = '', ...args]: string[]): Promise<{ status: number; output: string }> {
  return new Promise(resolve => {
    const options = { timeout: 300_000, maxBuffer: 2 ** 28 }
    execFile(program, args, options, (error, stdout, stderr) =>
      resolve({ status: error ? Number(error.code) || 1 : 0, output: `${stdout}${stderr}`.trim() }),
    ).stdin?.end()
  })
}

/**
 * Runs a shell script, and returns its output. Throws if a line fails.
 * @param shell The command that receives the script as its last argument.
 */
export async function sh(lines: string, shell: readonly string[] = ['sh', '-c']): Promise<string> {
  const { status, output } = await run(...shell, `set -e; ${lines}`)
  if (status !== 0) throw new Error(`${lines}\nhas failed: ${output}`)
  return output
}
