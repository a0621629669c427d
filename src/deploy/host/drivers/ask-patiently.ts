import { AgentUnreachableError } from '../../../cluster/api/index.ts'

const ATTEMPTS_MAX = 6

/**
 * Repeats a request that changes nothing while the agent answers too late. A restore makes its host busy, and one slow
 * response must not end it after minutes of work.
 * @throws any other error at once, and the last one after `ATTEMPTS_MAX` attempts
 */
export async function askPatiently<T>(ask: () => Promise<T>): Promise<T> {
  for (let attempt = 1; ; attempt++)
    try {
      return await ask()
    } catch (failure) {
      if (!(failure instanceof AgentUnreachableError && failure.isLate) || attempt === ATTEMPTS_MAX)
        throw failure
    }
}
