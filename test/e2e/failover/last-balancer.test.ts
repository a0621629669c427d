/** Tests `notify` on hosts that aren't load balancers. */
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { linesOf, Tier } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

test('when the only load balancer dies, one of the other hosts sends the alert, and later its resolution', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const file = join(tier.directory, 'messages')
  const notify = `echo "$NOTIFY_STATUS $NOTIFY_SUMMARY" >>${file}`
  tier.balancer()
  // web-2, which would be first in line to send the alert, has no `notify` setting.
  const hosts = [2, 3, 4].map(host =>
    tier.muster(`web-${host}`, host, {
      cluster: { join: [tier.gossip(1)] },
      ...(host > 2 && { notify }),
    }),
  )
  for (const host of hosts)
    await eventually(
      () => host.status(),
      ({ members }) => members.alive === 4,
    )

  await tier.signal('lb', 'KILL')
  await eventually(
    () => linesOf(file),
    lines => lines.length > 0,
  )
  tier.startAgain('lb', 1)
  const messages = await eventually(
    () => linesOf(file),
    lines => lines.length > 1,
  )
  expect(messages).toEqual([
    'outage No load balancer is reachable.',
    'ok Resolved: No load balancer is reachable.',
  ])
})
