import { test } from 'vitest'
import { serf } from '../harness/members.ts'
import { askMany, Tier } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'

test("a web server next to a stock Serf agent gets traffic as long as the agent has the tag role=backend and hasn't left", async () => {
  await using tier = await Tier.open()
  const balancer = tier.balancer()
  await eventually(
    () => balancer.status(),
    status => status.balancer?.haproxy.pid !== undefined,
  )
  for (const [name, host] of [
    ['always', 2],
    ['changing', 3],
  ] as const)
    tier.web(name, host)
  await tier.serf('always', 2, ['-tag', 'role=backend', '-join', tier.gossip(1)])
  const changing = await tier.serf('changing', 3, ['-tag', 'role=db', '-join', tier.gossip(1)])
  const untilServedBy = (servers: string) =>
    eventually(
      () => askMany(tier.site),
      names => names.join() === servers,
    )
  await untilServedBy('always')
  for (const wayOut of [['tags', '-set', 'role=db'], ['leave']]) {
    await serf(changing, 'tags', '-set', 'role=backend')
    await untilServedBy('always,changing')
    await serf(changing, ...wayOut)
    await untilServedBy('always')
  }
})
