import { UsageError } from '../../base/tools/index.ts'
import { apiRequest, ApiResponseError } from '../../cluster/api/index.ts'
import { type ApiOptions, resolveSocketPath } from '../options/api-options.ts'
import { printMessageOrJson } from '../output/output.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [option('--force', 'hand over even if this agent cannot read the configuration files')],
  examples: ['muster handover && muster agent'],
  connection: 'api',
  run: runHandover,
}

/** The HTTP status with which the agent reports an invalid configuration. */
const INVALID_CONFIG_STATUS = 422

async function runHandover(options: ApiOptions & { readonly force?: boolean }): Promise<void> {
  // Refuse to hand over if the configuration is invalid. The next agent would fall back to the last
  // good configuration, so a new key or limit would silently not take effect.
  if (options.force !== true)
    await apiRequest(resolveSocketPath(options), 'GET /v1/plan').catch((failure: unknown) => {
      if (failure instanceof ApiResponseError && failure.status === INVALID_CONFIG_STATUS)
        throw new UsageError(
          `${failure.message}\nThe agent is still running. Correct the configuration file, or add --force`,
        )
    })
  await apiRequest(resolveSocketPath(options), 'POST /v1/handover')
  const sentence =
    'The agent is stopping without leaving the cluster. Services and HAProxy keep running. Start the new agent now.'
  printMessageOrJson(options, sentence, { handover: true })
}
