import { expect, test } from 'vitest'
import { RecordCopy } from '../../cluster/tags/index.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'
import { RecordWait } from './record-wait.ts'

test("starting replicas waits for a live member's record, but a member cannot delay it for long", () => {
  const wait = new RecordWait()
  const isWaitingAt = (second: number, isStale: boolean, status = 'alive') => {
    const member = { status, tags: {}, record: { ...RecordCopy.EMPTY.record, isStale } }
    return wait.isWaiting([member as unknown as SerfMember], second * 1_000)
  }
  expect([isWaitingAt(0, true, 'failed'), isWaitingAt(0, false)]).toEqual([false, false])
  expect([0, 9, 10, 600].map(second => isWaitingAt(second, true))).toEqual([true, true, false, false])
  isWaitingAt(600, false)
  expect([605, 606].map(second => isWaitingAt(second, true))).toEqual([true, false])
})
