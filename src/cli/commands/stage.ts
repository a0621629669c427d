import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { APPLICATION_NAME } from '../../replicas/applications/schema.ts'
import { type ApiOptions, socketOf } from '../options/api-options.ts'
import type { CommandSpec } from '../options/command-spec.ts'
import { errorText, exitCodeOf } from '../output/exit.ts'
import { print } from '../output/output.ts'
import { UsageError } from '../output/usage-error.ts'
import { RECORD } from '../application/programs.ts'
import { OPERATIONS, type Operations } from '../application/stage.ts'

export const command: CommandSpec = {
  options: [],
  notes: 'It reads one line of JSON. That line can have secrets, so it is no argument.',
  examples: ['echo {} | muster stage shop survey'],
  connection: 'none',
  printsJson: false,
  run: runStage,
}

async function runStage(
  options: ApiOptions,
  [application = '', name = '']: readonly string[],
): Promise<void> {
  if (!APPLICATION_NAME.test(application) || !Object.hasOwn(OPERATIONS, name))
    throw new UsageError('only muster deploy uses this command')
  process.umask(0o022)
  const input = createInterface({ input: process.stdin })
  const [line] = (await once(input, 'line')) as [string]
  // The laptop keeps the input open. Without it, a build must not go on unseen.
  const gone = new AbortController()
  input.on('close', () => gone.abort(new Error('the connection has ended')))
  const send = (message: object) => print(RECORD + JSON.stringify(message))
  const context = {
    application,
    socket: socketOf(options),
    signal: gone.signal,
    onLine: (text: string) => void process.stderr.write(`${text.replaceAll(RECORD, '')}\n`),
    onReport: (report: object) => send({ report }),
  }
  try {
    send({ result: await OPERATIONS[name as keyof Operations](JSON.parse(line) as never, context) })
  } catch (failure) {
    send({ error: errorText(failure), status: exitCodeOf(failure) })
  } finally {
    process.stdin.destroy()
  }
}
