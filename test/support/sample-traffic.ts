import { NO_REQUESTS, type PoolSample, type Sample } from '../../src/balancer/metrics/index.ts'

/** Returns a one-second traffic sample with these pools. */
export function sampleOf(
  pools: Record<string, Partial<PoolSample>>,
  more: Partial<Sample> = {},
): Sample {
  return {
    atMs: 1_000,
    wallMs: 1_000,
    spanMs: 1_000,
    pools: new Map(Object.entries(pools).map(([name, pool]) => [name, { ...NO_REQUESTS, ...pool }])),
    noPool: NO_REQUESTS,
    refused: 0,
    servers: [],
    serverSpanMs: 1_000,
    isReloaded: false,
    backups: [],
    earlyEnds: [],
    timed: [],
    isSampled: false,
    ...more,
  }
}
