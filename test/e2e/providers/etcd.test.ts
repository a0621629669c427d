/**
 * Tests the `etcd` provider with a real load balancer. Logins and failures are tested in
 * `test/slow/etcd.test.ts`.
 */
import { Etcd } from '../../harness/etcd.ts'
import { registryConformance } from '../../support/registry-conformance.ts'

registryConformance('etcd', async tier => {
  const etcd = await Etcd.start(tier)
  const keyOf = (number: number) => `/services/web/web-${number}`
  const addressOf = (number: number) => `${tier.ip(number)}:${tier.ports.web}`
  const put = async (number: number, value = addressOf(number)) => {
    await etcd.ctl('put', keyOf(number), value)
  }
  return {
    from: { etcd: '/services/web' },
    providers: { etcd: { address: etcd.address } },
    async add(number) {
      tier.web(`web-${number}`, number)
      await put(number)
      return addressOf(number)
    },
    drain: number => put(number, JSON.stringify({ Addr: addressOf(number), enabled: false })),
    remove: async number => {
      await etcd.ctl('del', keyOf(number))
    },
    stop: number => tier.signal(`web-${number}-web`, 'KILL'),
    kill: () => etcd.kill(),
    startEmpty: () => etcd.startEmpty(),
    listAgain: put,
  }
})
