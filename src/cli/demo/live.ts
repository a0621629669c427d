import { type Clock, messageOf, sleep } from '../../base/tools/index.ts'
import type { LoadGenerator, LoadStats } from '../../load/index.ts'
import { type Sandbox, withDeadline } from '../../sandbox/index.ts'

const FRAME_MS = 500
const LINE_EVERY_FRAMES = 20
/** Moves to the top of the screen and clears it. */
const CLEAR_SCREEN = '\u001b[H\u001b[J'

/**
 * Shows which servers are responding, until the user quits. In a terminal, it also handles key presses.
 * Without a terminal, it prints a summary line every 10 s.
 */
export async function showLiveView(
  deps: { sandbox: Sandbox; load: LoadGenerator; clock: Clock; banner: string },
  signal: AbortSignal,
): Promise<void> {
  const quit = new AbortController()
  const onAbort = () => quit.abort()
  signal.addEventListener('abort', onAbort, { once: true })
  if (signal.aborted) onAbort()
  const ended = quit.signal
  const state = { note: '', busy: false }
  const onKey = (key: string) => void handleKeyPress(key, deps, state, quit)
  const terminal = process.stdin.isTTY === true && process.stdout.isTTY === true
  if (terminal) process.stdin.setRawMode(true).setEncoding('utf8').on('data', onKey).resume()
  try {
    for (let frame = 0; !ended.aborted; frame++) {
      if (terminal) process.stdout.write(CLEAR_SCREEN + renderFrame(deps, state.note))
      else if (frame % LINE_EVERY_FRAMES === 0)
        process.stdout.write(`${formatStatsLine(deps.load.stats())}\n`)
      await sleep(deps.clock, FRAME_MS, ended).catch(() => {}) // rejects only on abort, which ends the loop
    }
  } finally {
    signal.removeEventListener('abort', onAbort)
    if (terminal) process.stdin.setRawMode(false).off('data', onKey).pause()
  }
}

async function handleKeyPress(
  key: string,
  deps: { sandbox: Sandbox; load: LoadGenerator; clock: Clock },
  state: { note: string; busy: boolean },
  quit: AbortController,
): Promise<void> {
  if (key === 'q' || key === '\u0003') return quit.abort()
  if (state.busy || !'ask'.includes(key)) return
  state.busy = true
  try {
    state.note = await performKeyAction(key, deps, quit.signal, note => {
      state.note = note
    })
  } catch (failure) {
    state.note = messageOf(failure)
  } finally {
    state.busy = false
  }
}

async function performKeyAction(
  key: string,
  deps: { sandbox: Sandbox; load: LoadGenerator; clock: Clock },
  quit: AbortSignal,
  say: (note: string) => void,
): Promise<string> {
  const { sandbox, load, clock } = deps
  if (key === 'a') {
    say('adding a server …')
    const { name } = await sandbox.addServer()
    const followedMs = await withDeadline(clock, 20_000, quit, signal =>
      load.waitForResponseFrom(name, signal),
    )
    return `${name} served its first request ${followedMs.toFixed(0)} ms after it started`
  }
  const server = sandbox.servers.at(key === 's' ? 0 : -1)
  if (server === undefined) return 'no server is running; press "a" to add one'
  if (key === 's') {
    say(`stopping ${server.name} …`)
    await sandbox.stopServer(server)
    return `${server.name} drained, left the cluster and stopped`
  }
  load.recordKillStart()
  try {
    await sandbox.killWeb(server)
  } finally {
    load.recordKillEnd()
  }
  return `the process of ${server.name} was killed; its agent will restart it`
}

function renderFrame(
  deps: { sandbox: Sandbox; load: LoadGenerator; banner: string },
  note: string,
): string {
  const stats = deps.load.stats()
  const servers = deps.sandbox.servers.map(
    ({ name, ip, port }) =>
      `  ${name.padEnd(8)} http://${ip}:${port}/  ${stats.byServer[name] ?? 0} requests`,
  )
  return [
    deps.banner,
    '',
    ...servers,
    '',
    formatStatsLine(stats),
    note,
    '',
    'a add   s stop   k kill -9   q quit',
    '',
  ].join('\n')
}

function formatStatsLine(stats: LoadStats): string {
  const { perSecond, sent, lost, unknown, latencies } = stats
  return `${perSecond} requests/s, ${sent} sent, ${lost} lost, ${unknown} unknown, p99 ${latencies.p99Ms.toFixed(0)} ms`
}
