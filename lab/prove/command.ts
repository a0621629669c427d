/**
 * `muster prove`: sends requests while something else runs, and reports the result of each
 * request.
 */
import { EXIT } from '../../src/cli/output/exit.ts'
import { print, printMessage } from '../../src/cli/output/output.ts'
import { HELP, readProve, SOCKET_VARIABLE } from './options.ts'

/** @returns the exit code */
export async function runProve(args: readonly string[]): Promise<number> {
  const command = readProve(args)
  if (command.kind === 'help') {
    print(HELP)
    return EXIT.ok
  }
  if (command.kind === 'tell') return await tellProver(command.words)
  const interrupted = new AbortController()
  const onSignal = () => interrupted.abort(new Error('interrupted'))
  const signals = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const
  for (const name of signals) process.on(name, onSignal)
  try {
    if (command.kind === 'run')
      return await (await import('./run.ts')).runProof(command, interrupted.signal)
    return await (await import('./scenario.ts')).runScenario(command, interrupted.signal)
  } finally {
    for (const name of signals) process.off(name, onSignal)
  }
}

/** Tells `muster prove` what COMMAND does. Without a `muster prove`, COMMAND continues. */
async function tellProver(words: readonly string[]): Promise<number> {
  const path = process.env[SOCKET_VARIABLE]
  if (path === undefined || path === '') {
    printMessage(
      `muster prove ${words.join(' ')}: ignored, because no muster prove runs this script (${SOCKET_VARIABLE} is not set)`,
    )
    return EXIT.ok
  }
  await (await import('./marks.ts')).tellProver(path, words)
  return EXIT.ok
}
