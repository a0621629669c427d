/**
 * Starts restarts and follows them to their end. Their state is kept outside the card, because a restart
 * replaces the server that the card shows.
 */
import { signal } from '@preact/signals'
import { toRawRequest } from '../../../cluster/api/raw-request.ts'
import { AgentError, callApi, request, runPeriodically } from './agent.ts'

interface RestartProgress {
  readonly state: 'running' | 'done' | 'failed'
  readonly text: string
}

interface Target {
  readonly service: string
  readonly node: string
}

const POLL_MS = 1_000

/** The restarts that this tab has requested, by the key that was passed to `startRestart`. */
export const restarts = signal<ReadonlyMap<string, Target & RestartProgress>>(new Map())

/** Restarts a service on one host. Does nothing while the restart with the same key is running. */
export async function startRestart(key: string, target: Target): Promise<void> {
  if (restarts.peek().get(key)?.state === 'running') return
  const show = (progress: RestartProgress) =>
    (restarts.value = new Map(restarts.peek()).set(key, { ...target, ...progress }))
  show({ state: 'running', text: '' })
  try {
    const { method, path } = toRawRequest('POST /v1/restart', target)
    await request(path, { method })
  } catch (failure) {
    show({ state: 'failed', text: (failure as Error).message })
    return
  }
  show({ state: 'running', text: 'Restart requested' })
  const stop = runPeriodically(POLL_MS, async () => {
    const progress = await fetchProgress(target)
    show(progress)
    if (progress.state !== 'running') stop()
  })
}

export function forgetEndedRestarts(): void {
  restarts.value = new Map([...restarts.peek()].filter(([, { state }]) => state === 'running'))
}

async function fetchProgress(target: Target): Promise<RestartProgress> {
  try {
    const { state, sentence } = await callApi('GET /v1/rollout', target)
    if (state === 'done') return { state, text: 'Restart finished' }
    return { state, text: `Restart ${state === 'failed' ? 'failed' : 'requested'}: ${sentence}` }
  } catch (failure) {
    // A host that is busy restarting may miss a request, so only a refusal ends the polling.
    const isRefused = failure instanceof AgentError && failure.status >= 400 && failure.status < 500
    return {
      state: isRefused ? 'failed' : 'running',
      text: `Restart requested, but its progress is unknown: ${(failure as Error).message}`,
    }
  }
}
