import { UsageError } from '../../base/tools/index.ts'
import { serveRequests } from '../../deploy/host/index.ts'
import { APPLICATION_NAME } from '../../replicas/applications/schema.ts'
import { type ApiOptions, resolveSocketPath } from '../options/api-options.ts'
import type { CommandSpec } from '../options/command-spec.ts'
import { errorText, EXIT, chooseExitCode } from '../output/exit.ts'

export const command: CommandSpec = {
  options: [],
  notes:
    'This command reads requests from standard input. It does not accept them as arguments, because requests can contain secrets.',
  examples: ['muster receive shop'],
  connection: 'none',
  printsJson: false,
  run: runReceive,
}

async function runReceive(options: ApiOptions, [application = '']: readonly string[]): Promise<void> {
  if (!APPLICATION_NAME.test(application))
    throw new UsageError('this command is for internal use by "muster deploy"')
  process.umask(0o022)
  // Ignore write errors, so that this process still cleans up if the connection to the user's machine
  // is lost.
  process.stdout.removeAllListeners('error').on('error', () => undefined)
  const { stdin: input, stdout: output } = process
  await serveRequests({
    application,
    socket: resolveSocketPath(options),
    input,
    output,
    describe: toErrorResponse,
  })
}

function toErrorResponse(failure: unknown) {
  const reason = (['usage', 'refused'] as const).find(kind => EXIT[kind] === chooseExitCode(failure))
  return { error: errorText(failure), reason }
}
