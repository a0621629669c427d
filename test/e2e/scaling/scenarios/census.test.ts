import { expect, test } from 'vitest'
import { changesIn } from './census.ts'

/** Log lines from HAProxy 2.6. */
const LOG = `[NOTICE]   (37) : Loading success.
[WARNING]  (39) : Server web/slot1 is UP/READY (leaving forced maintenance).
[WARNING]  (39) : Server web/slot1 is DOWN, reason: Layer7 timeout, check duration: 502ms. 12 active and 1 backup servers left. 2 sessions active, 0 requeued, 0 remaining in queue.
[WARNING]  (39) : Server web.unsafe/slot1 is DOWN via web/slot1. 12 active and 1 backup servers left. 1 sessions active, 0 requeued, 0 remaining in queue.
[WARNING]  (39) : Server web/slot3 enters drain state. 11 active and 1 backup servers online. 0 sessions requeued, 0 total in queue.
[WARNING]  (39) : Server web/slot4 is going DOWN for maintenance. 0 active and 1 backup servers left. Running on backup. 0 sessions active, 0 requeued, 0 remaining in queue.
`

test("HAProxy's log shows how many servers were left after a failed health check, a drain and a removal", () => {
  expect(changesIn(LOG).map(change => change.servers)).toEqual([12, 11, 0])
})
