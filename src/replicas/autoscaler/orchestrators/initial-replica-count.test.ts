import { expect, test } from 'vitest'
import { InitialReplicaCount } from './initial-replica-count.ts'

/**
 * Simulates the start of a load balancer, and returns the second at which it finds its initial replica
 * count, followed by that count.
 */
function start(saved: number | undefined, serversAt: (second: number) => number, agentStartMs = 0) {
  const first = new InitialReplicaCount(saved, agentStartMs, 0)
  let second = 0
  for (; !first.isKnown(second * 1_000); second++) first.observe(serversAt(second), second * 1_000)
  return [second, first.number]
}

test('a new load balancer waits for servers that appear long after the first one', () => {
  expect(start(undefined, second => (second < 30 ? 1 : 8))).toEqual([35, 8])
})

test('a restarted load balancer continues with its last replica count, even if it finds no servers', () => {
  expect(start(8, () => 0)).toEqual([3, 8])
})

test('a pool that gets a scale setting later is counted as soon as no more servers appear', () => {
  expect(start(undefined, second => Math.min(8, 2 * second), -60_000)).toEqual([7, 8])
})
