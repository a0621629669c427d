import type { Clock } from './clock.ts'

export interface TimeoutOptions {
  readonly clock: Clock
  readonly timeoutMs: number
  readonly signal: AbortSignal
  /** Returns the error to throw after a timeout or an abort. */
  readonly timeoutError: (why: 'timeout' | 'aborted') => Error
}

/** Waits for a promise. After a timeout or an abort, throws what `timeoutError` returns. */
export async function withTimeout<T>(awaited: Promise<T>, options: TimeoutOptions): Promise<T> {
  const { clock, timeoutMs, signal, timeoutError } = options
  const stopped = Promise.withResolvers<never>()
  const onAbort = () => stopped.reject(timeoutError('aborted'))
  const timer = clock.after(timeoutMs, () => stopped.reject(timeoutError('timeout')))
  signal.addEventListener('abort', onAbort, { once: true })
  if (signal.aborted) onAbort()
  try {
    return await Promise.race([awaited, stopped.promise])
  } finally {
    timer.cancel()
    signal.removeEventListener('abort', onAbort)
  }
}
