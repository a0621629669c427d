import { execFile } from 'node:child_process'

/** The folder that `site.sh` has made. On the hosts, it is /mnt. */
export const FILES = process.env['SITE_FILES'] ?? ''

/** Runs a command to its end, or for five minutes. Never throws. */
export function run(...[program = '', ...args]: string[]): Promise<{ status: number; output: string }> {
  return new Promise(resolve => {
    const options = { timeout: 300_000, maxBuffer: 2 ** 28 }
    execFile(program, args, options, (error, stdout, stderr) =>
      resolve({ status: error ? Number(error.code) || 1 : 0, output: `${stdout}${stderr}`.trim() }),
    ).stdin?.end()
  })
}

/** Runs lines of the shell. @param shell the command that takes them. @returns the output. @throws if a line fails */
export async function sh(lines: string, shell: readonly string[] = ['sh', '-c']): Promise<string> {
  const { status, output } = await run(...shell, `set -e; ${lines}`)
  if (status !== 0) throw new Error(`${lines}\nhas failed: ${output}`)
  return output
}
