import { apiRequest } from '../../api/index.ts'
import { type ApiOptions, socketOf } from '../options/api-options.ts'
import { report } from '../output/output.ts'

export async function runHandover(options: ApiOptions): Promise<void> {
  await apiRequest(socketOf(options), 'POST /v1/handover')
  const sentence =
    'The agent stops, but stays in the ring. Services and HAProxy keep running. Start the new agent now.'
  report(options, sentence, { handover: true })
}
