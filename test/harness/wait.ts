/** Helpers for waiting in tests. Tests always wait for a condition, never for a fixed time. */
import { setTimeout as pause } from 'node:timers/promises'

/** The default timeout for waiting. Even on a busy machine, only a broken program takes longer. */
export const BROKEN_MS = 120_000

/**
 * Aborts a wait that can no longer succeed, for example because the program being polled has failed.
 */
export class PermanentError extends Error {}

/**
 * Calls `ask` repeatedly until `isGood` accepts its response.
 * @param pauseMs The pause between attempts. By default it is 100 to 500 ms, and is longer after a slow
 *   response. Set it if the test checks every response.
 * @throws After `withinMs`, with the last response in the message, or immediately if `ask` throws a
 *   `PermanentError`.
 */
export async function eventually<T>(
  ask: () => Promise<T> | T,
  isGood: (response: T) => boolean,
  pauseMs?: number,
  withinMs = BROKEN_MS,
): Promise<T> {
  const deadlineMs = performance.now() + withinMs
  for (;;) {
    const askedAtMs = performance.now()
    const response = await Promise.resolve()
      .then(ask)
      .catch((error: Error) => error)
    if (response instanceof PermanentError) throw response
    if (!(response instanceof Error) && isGood(response)) return response
    if (performance.now() > deadlineMs)
      throw new Error(`not within ${withinMs} ms; the last response was ${inspect(response)}`)
    await pause(pauseMs ?? pauseAfter(performance.now() - askedAtMs))
  }
}

/**
 * Waits until a condition is true. The condition should be cheap, because it is checked every 20 ms.
 * @param what Describes the condition in the error message.
 */
export async function until(
  isSo: () => boolean | Promise<boolean>,
  what = String(isSo),
): Promise<void> {
  await eventually(isSo, Boolean, 20).catch((cause: Error) => {
    throw new Error(`${what}: ${cause.message}`, { cause })
  })
}

/**
 * Polls less often when responses are slow. A status request costs an agent 10 to 20 ms of CPU time, so
 * on a busy machine, ten requests per second would slow down the work that the test is waiting for.
 */
function pauseAfter(responseMs: number): number {
  return Math.min(Math.max(100, 10 * responseMs), 500)
}

function inspect(response: unknown): string {
  return response instanceof Error ? response.message : JSON.stringify(response, null, 1)
}
