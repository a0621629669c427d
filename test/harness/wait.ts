/** The one way in which tests wait: for a condition, never for a time. */
import { setTimeout as pause } from 'node:timers/promises'

/** Time limit for waiting. Only a broken program needs longer, even on a busy machine. */
export const BROKEN_MS = 120_000

/** Ends a wait at once, because it cannot succeed any more. For example, the program that it asks has failed. */
export class PermanentError extends Error {}

/**
 * Repeats `ask` until its response is good.
 * @param pauseMs between two questions. Default: 100 to 500 ms, longer after a slow response. Give it
 * if the test checks every response
 * @throws after `withinMs`, with the last response. At once if `ask` throws a `PermanentError`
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

/** Waits until a condition holds that is cheap to check. @param what names it in the error */
export async function until(
  isSo: () => boolean | Promise<boolean>,
  what = String(isSo),
): Promise<void> {
  await eventually(isSo, Boolean, 20).catch((cause: Error) => {
    throw new Error(`${what}: ${cause.message}`, { cause })
  })
}

/**
 * One status costs an agent 10 to 20 ms of CPU time. On a busy machine, ten questions a
 * second would take that time from the work that the test waits for.
 */
function pauseAfter(responseMs: number): number {
  return Math.min(Math.max(100, 10 * responseMs), 500)
}

function inspect(response: unknown): string {
  return response instanceof Error ? response.message : JSON.stringify(response, null, 1)
}
