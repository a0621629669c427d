import { printable, UsageError } from '../../base/tools/index.ts'
import { apiRequest } from '../../cluster/api/index.ts'
import { type ApiOptions, resolveSocketPath } from '../options/api-options.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'
import { printMessageOrJson } from '../output/output.ts'

export const command: CommandSpec = {
  options: [option('--test', 'have a load balancer send a test message through its notify command')],
  notes: 'Exit status 1: the notify command failed.',
  examples: ['muster notify --test'],
  connection: 'api',
  remote: {},
  run: runNotify,
}

async function runNotify(options: ApiOptions & { readonly test?: boolean }): Promise<void> {
  if (options.test !== true) throw new UsageError('to send a test message, add --test')
  const { node, problem } = await apiRequest(resolveSocketPath(options), 'POST /internal/notify-test')
  if (problem !== undefined)
    throw new Error(printable(`the notify command failed on ${node}: ${problem}`))
  printMessageOrJson(options, printable(`${node} ran its notify command with a test message`), { node })
}
