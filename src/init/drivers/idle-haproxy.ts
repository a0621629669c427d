import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { promisify } from 'node:util'
import { findListeningPorts, systemctl } from '../../base/tools/index.ts'
import { parseStructure } from '../../balancer/haproxy/index.ts'

/**
 * Stops and disables `haproxy.service` if it is idle, as it is when the HAProxy package starts it
 * without any frontends. Does nothing if that HAProxy might be serving traffic.
 * @returns true if the unit was stopped
 */
export async function stopIdleHaproxy(): Promise<boolean> {
  const [, pid = '0'] = (await systemctl('show', 'haproxy', '--property=MainPID')).split('=')
  if (Number(pid) === 0 || !isIdle(Number(pid))) return false
  return await promisify(execFile)('systemctl', ['disable', '--now', 'haproxy']).then(
    () => true,
    () => false,
  )
}

/**
 * Returns true if the HAProxy process listens on no TCP port, and its configuration has only `global`
 * and `defaults` sections.
 */
function isIdle(pid: number): boolean {
  if (findListeningPorts(pid)?.length !== 0) return false
  try {
    const args = readFileSync(`/proc/${pid}/cmdline`, 'utf8').split('\0')
    // Take the configuration files from the command line, because /etc/default/haproxy can specify
    // files other than /etc/haproxy/haproxy.cfg.
    const files = args.filter((_, index) => args[index - 1] === '-f')
    const sections = files.flatMap(path => parseStructure(readFileSync(path, 'utf8')))
    return sections.length > 0 && sections.every(({ title }) => /^(global|defaults)\b/.test(title))
  } catch {
    return false // Reading fails if, for example, `-f` names a directory.
  }
}
