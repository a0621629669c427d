// @module-tag slow
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { AddressTier } from '../../harness/address-tier.ts'
import { get } from '../../../src/sandbox/drivers/get.ts'

test("a load balancer holds the virtual IP even if its custom template lacks Muster's socket", async () => {
  await using tier = await AddressTier.start({
    balancers: 1,
    servers: 0,
    settings: ({ directory, ports }) => {
      const template = join(directory, 'own.hbs')
      writeFileSync(
        template,
        `frontend site\n  mode http\n  bind :${ports.site}\n  http-request return status 200\n`,
      )
      return { balancer: { template } }
    },
  })
  await tier.untilActive()
  expect((await get(tier.site)).status).toBe(200)
})
