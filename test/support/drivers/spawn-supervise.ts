import { type ChildProcess, spawn } from 'node:child_process'
import { closeSync, openSync } from 'node:fs'
import { type Clock, type Log, systemClock, type Timer } from '../../../src/base/tools/index.ts'
import type { HaproxySpec, HaproxyProcess } from '../../../src/balancer/haproxy/index.ts'

const RESTART_MS = 100

/**
 * The smallest supervisor that a balancer can use. HAProxy is a child of this process, and is
 * started again 100 ms after it has ended. This supervisor adopts no running HAProxy and holds
 * no lock.
 * @param accessLog a file for HAProxy's standard output. Without it, HAProxy logs no requests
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
      // HAProxy goes on after an error in Lua, so a test might not notice it.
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
