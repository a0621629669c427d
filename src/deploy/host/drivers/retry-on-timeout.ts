import { AgentUnreachableError } from '../../../cluster/api/index.ts'

const ATTEMPTS_MAX = 6

/**
 * Retries a read-only request when the agent's response times out. A restore puts the host under load,
 * and a single slow response must not abort it after minutes of work.
 * @throws Any other error immediately, or the timeout error after `ATTEMPTS_MAX` attempts.
 */
export async function retryOnAgentTimeout<T>(ask: () => Promise<T>): Promise<T> {
  for (let attempt = 1; ; attempt++)
    try {
      return await ask()
    } catch (failure) {
      if (!(failure instanceof AgentUnreachableError && failure.isLate) || attempt === ATTEMPTS_MAX)
        throw failure
    }
}
