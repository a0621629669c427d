import { expect, test } from 'vitest'
import { DeployTier } from '../../harness/deploy-tier.ts'
import { HostEngines } from '../../harness/host-engines.ts'
import { checkEveryConnection, packBusyboxImage } from '../../support/neighbors.ts'

test("an application can't reach its neighbours, Muster or the metadata service (S74, S79)", async () => {
  await using stack = new AsyncDisposableStack()
  const fleet = await DeployTier.open([1, 2])
  const { tier, machines } = fleet
  const engines = stack.use(new HostEngines(tier))
  stack.use(fleet)
  const image = `${tier.directory}/busybox.tar`
  packBusyboxImage(image)
  await Promise.all(
    [1, 2].map(async host => {
      await engines.start(host, ['--host=unix:///run/docker.sock'])
      await engines.docker(host, 'import', image, 'busybox')
    }),
  )
  await checkEveryConnection({
    hosts: [1, 2].map(host => ({ destination: fleet.destination(host), ip: tier.ip(host) })),
    ports: tier.ports,
    publicIp: tier.ip(1),
    busybox: '/bin/busybox',
    sh: (index, script) => machines.processes(index + 1).exec('sh', '-ec', script),
    async deploy(application, services) {
      fleet.configure(application, [1, 2], services)
      fleet.commit(application, 'v1')
      const { status, output } = await fleet.muster(application, ['deploy', '--canary-time', '0'])
      expect(status, output).toBe(0)
    },
    muster: async (application, ...args) => (await fleet.muster(application, args)).output,
  })
})
