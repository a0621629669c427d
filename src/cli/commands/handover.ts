import { apiRequest } from '../../cluster/api/index.ts'
import { type ApiOptions, socketOf } from '../options/api-options.ts'
import { report } from '../output/output.ts'
import type { CommandSpec } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [],
  examples: ['muster handover && muster agent'],
  connection: 'api',
  run: runHandover,
}

async function runHandover(options: ApiOptions): Promise<void> {
  await apiRequest(socketOf(options), 'POST /v1/handover')
  const sentence =
    'The agent stops, but stays in the ring. Services and HAProxy keep running. Start the new agent now.'
  report(options, sentence, { handover: true })
}
