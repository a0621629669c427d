// @module-tag long
/** `failover.hook` with real agents and keepalived. */
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { AddressTier } from '../../lab/harness/address-tier.ts'
import { eventually } from '../../lab/harness/wait.ts'
import { apiRequest } from '../../src/cluster/api/index.ts'

test('the hook learns each active balancer and the end of the last one, and doctor shows its failure', async () => {
  await using tier = await AddressTier.start({
    settings: ({ directory }) => {
      const hook = `cd ${directory}; ! cat broken && echo $MUSTER_ADDRESS $MUSTER_ACTIVE $MUSTER_IS_ACTIVE >>$MUSTER_NODE.calls`
      return { balancer: { failover: { hook } } }
    },
  })
  const lastCall = (name: string) => {
    const path = join(tier.directory, `${name}.calls`)
    return existsSync(path) ? readFileSync(path, 'utf8').trim().split('\n').at(-1) : undefined
  }
  const untilCall = (name: string, rest: string) =>
    eventually(
      () => lastCall(name),
      line => line === `${tier.address} ${rest}`,
    )
  await tier.untilServing()
  // The address may still move at the start.
  const first = await eventually(
    () => tier.untilActive(),
    ({ name }) => tier.balancers.every(balancer => lastCall(balancer.name)?.includes(` ${name} `)),
  )
  await untilCall(first.name, `${first.name} yes`)

  const broken = join(tier.directory, 'broken')
  writeFileSync(broken, 'the token has expired')
  await tier.kill(first, 'agent', 'TERM')
  const second = await tier.untilActive(tier.address, first)
  const why = await eventually(
    async () => JSON.stringify(await apiRequest(second.agent.socket, 'GET /v1/why')),
    report => report.includes('This balancer holds the address'),
  )
  expect(why).toContain('the token has expired')
  rmSync(broken)
  await untilCall(second.name, `${second.name} yes`)

  await first.agent.process.exited
  await tier.kill(second, 'agent', 'TERM')
  await second.agent.process.exited
  expect(lastCall(second.name)).toBe(`${tier.address} no`)
})
