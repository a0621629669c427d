import { type ChildProcess, spawn } from 'node:child_process'
import { closeSync, openSync } from 'node:fs'
import { type Clock, type Log, systemClock, type Timer } from '../../../src/base/tools/index.ts'
import type { HaproxySpec, HaproxyProcess } from '../../../src/balancer/haproxy/index.ts'

const RESTART_MS = 100

/**
 * A minimal supervisor for a load balancer. It runs HAProxy as a child of this process, and restarts it
 * 100 ms after it exits. It doesn't adopt a running HAProxy, and holds no lock.
 * @param accessLog A file for HAProxy's standard output. Without it, the request log is discarded.
 */
export function spawnSupervise(
  log: Log,
  clock: Clock = systemClock,
  accessLog?: string,
): HaproxyProcess & { readonly pid: number | undefined } {
  let child: ChildProcess | undefined
  let stopping = false
  let timer: Timer | undefined
  const listeners = new Set<() => void>()
  const launch = (spec: HaproxySpec): void => {
    const [command = '', ...args] = spec.command
    const stdout = accessLog === undefined ? 'ignore' : openSync(accessLog, 'a')
    child = spawn(command, args, { stdio: ['ignore', stdout, 'pipe'] })
    if (typeof stdout === 'number') closeSync(stdout)
    child.stderr?.on('data', (text: Buffer) => {
      log.debug({ text: text.toString() }, 'haproxy said')
      // HAProxy keeps running after a Lua error, so a test might not notice the error otherwise.
      if (text.includes('runtime error')) throw new Error(text.toString())
    })
    child.once('error', error => log.error({ error: error.message }, 'haproxy cannot be started'))
    child.once('close', code => {
      child = undefined
      for (const listener of listeners) listener()
      if (!stopping) log.warn({ code }, 'haproxy ended; it is started again')
      if (!stopping) timer = clock.after(RESTART_MS, () => launch(spec))
    })
    for (const listener of listeners) listener()
  }
  return {
    get pid() {
      return child?.pid
    },
    async start(spec) {
      stopping = false
      if (child === undefined) launch(spec)
    },
    status: () =>
      child?.pid === undefined ? { state: 'stopped' } : { state: 'ready', pid: child.pid },
    async stop() {
      stopping = true
      timer?.cancel()
      const dying = child
      if (dying === undefined) return
      await new Promise<void>(resolve => {
        dying.once('close', () => resolve())
        dying.kill('SIGTERM')
      })
    },
    onChange(listener) {
      listeners.add(listener)
      return () => listeners.delete(listener)
    },
  }
}
