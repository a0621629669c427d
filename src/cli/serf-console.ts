import { systemClock } from '../base/index.ts'
import { exitOnOutputError } from './output/output.ts'
import type { Console } from './serf/console.ts'

/** Gives Serf's commands the streams, the environment and the signals of this process. */
export function processConsole(): Console {
  exitOnOutputError()
  return {
    out: text => void process.stdout.write(text),
    err: text => void process.stderr.write(text),
    env: process.env,
    clock: systemClock,
    runAgent: async (input, output) => (await import('./commands/agent.ts')).runAgent(input, output),
    // Handles only Ctrl-C. SIGTERM ends the command at once, as in Serf.
    interruptSignal() {
      const controller = new AbortController()
      process.once('SIGINT', () => controller.abort())
      return controller.signal
    },
  }
}
