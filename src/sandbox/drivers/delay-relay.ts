/** A TCP relay that makes a client or a server appear to be far away. */
import { once } from 'node:events'
import { Worker } from 'node:worker_threads'
import type { Address } from '../../base/tools/index.ts'
import { DELAY_RELAY } from '../programs.ts'
import type { DelayRelayOptions } from './apps/delay-relay.ts'

export interface DelayRelay extends AsyncDisposable {
  readonly address: Address
}

/**
 * Starts a relay on a free port of 127.0.0.1, which delays all data by half of `roundTripMs` in each
 * direction. It accepts a connection immediately, so it doesn't delay TCP's own handshake or
 * acknowledgments.
 *
 * The relay has its own thread, because Node accepts only one connection in each turn of the event loop.
 * In the thread of a busy load generator, new connections would wait until they time out.
 */
export async function startDelayRelay(options: DelayRelayOptions): Promise<DelayRelay> {
  const worker = new Worker(DELAY_RELAY, { workerData: options, execArgv: [] })
  const [address] = (await once(worker, 'message')) as [Address]
  return { address, [Symbol.asyncDispose]: () => worker[Symbol.asyncDispose]() }
}
