/** Tests pools whose servers come from a real DNS server, or from a command. */
import { renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { NameServer } from '../../harness/name-server.ts'
import { askMany, LONG_TIMEOUT_CHECK, poolOf, Tier } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { registryConformance, untilServing, untilAlert } from '../../support/registry-conformance.ts'

/**
 * Returns the rig functions that add and remove servers, for a provider that is a single list of IP
 * addresses. `write` is called with the whole list after each change.
 */
function listedHosts(tier: Tier, write: (ips: string[]) => Promise<void> | void) {
  const hosts = new Set<number>()
  const update = async () => await write([...hosts].map(host => tier.ip(host)))
  const listAgain = async (host: number) => {
    hosts.add(host)
    await update()
  }
  return {
    listAgain,
    async add(host: number) {
      tier.web(`web-${host}`, host)
      await listAgain(host)
      return `${tier.ip(host)}:${tier.ports.web}`
    },
    async remove(host: number) {
      hosts.delete(host)
      await update()
    },
    stop: (host: number) => tier.signal(`web-${host}-web`, 'KILL'),
    forget: async () => {
      hosts.clear()
      await update()
    },
  }
}

registryConformance('DNS', async tier => {
  const dns = new NameServer(tier)
  await dns.start()
  const { forget, ...servers } = listedHosts(tier, ips => dns.setHosts(ips.map(ip => `${ip} web.test`)))
  return {
    ...servers,
    from: { dns: { name: 'web.test', interval: '200ms' } },
    providers: { dns: { address: [`${tier.ip(9)}:5354`, dns.address] } },
    kill: () => dns.kill(),
    startEmpty: () => dns.start().then(forget),
  }
})

registryConformance(
  'command',
  tier => {
    const path = join(tier.directory, 'servers.json')
    const { forget, ...servers } = listedHosts(tier, targets => {
      writeFileSync(`${path}.new`, JSON.stringify([{ targets }]))
      renameSync(`${path}.new`, path)
    })
    return Promise.resolve({
      ...servers,
      from: { command: { run: `echo "a hint for $POOL" >&2; cat ${path}`, interval: '200ms' } },
      kill: () => Promise.resolve(rmSync(path)),
      startEmpty: forget,
    })
  },
  { tags: ['slow'] },
)

test('SRV records set ports and weights, and a lower-priority server only gets requests when the others fail', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const { web } = tier.ports
  const address = (host: number) => `${tier.ip(host)}:${web}`
  for (const host of [2, 3, 4]) tier.web(`web-${host}`, host)
  const dns = new NameServer(tier)
  const records = [
    `a.test,${web},10,60000`,
    `b.test,${web},10,30000`,
    `c.test,${web},20,0`,
    `gone.test,${web},10,1`,
  ]
  await dns.start(...records.map(record => `--srv-host=_http._tcp.test,${record}`))
  await dns.setHosts([
    `${tier.ip(2)} a.test`,
    '::1 a.test',
    `${tier.ip(3)} b.test`,
    `${tier.ip(4)} c.test`,
  ])
  const balancer = tier.balancer({}, { providers: { dns: { address: dns.address } } }, undefined, {
    pools: { web: { check: LONG_TIMEOUT_CHECK, from: { dns: '_http._tcp.test' } } },
  })
  await untilServing(balancer, [address(2), address(3)])
  await untilAlert(balancer, /"gone.test" has no address/)
  expect((await poolOf(balancer)).map(({ name }) => name)).toEqual(
    ['a', 'b', 'c'].map(host => `${host}.test:${web}`),
  )
  expect(await askMany(tier.site)).toEqual(['web-2', 'web-3'])
  expect(await tier.ask(balancer, 'why', 'c.test').catch(String)).toContain('a lower priority')

  await tier.signal('web-2-web', 'KILL')
  await tier.signal('web-3-web', 'KILL')
  await eventually(
    () => askMany(tier.site),
    names => names.join() === 'web-4',
  )
})

test("apply changes the DNS server, and reports it if the new one doesn't respond", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  tier.web('web-2', 2)
  const dns = new NameServer(tier)
  await dns.start()
  await dns.setHosts([`${tier.ip(2)} web.test`])
  const balancer = tier.balancer(
    {},
    { providers: { dns: { address: `${tier.ip(8)}:53` } } },
    undefined,
    {
      pools: { web: { check: LONG_TIMEOUT_CHECK, from: { dns: 'web.test' } } },
    },
  )
  await untilAlert(
    balancer,
    /unable to use the DNS name web.test for [^:]+: .*name server [\d.]+ refused the connection/,
  )
  const use = (from: string, to: string) =>
    tier
      .exec('sed', '-i', `s/${from}/${to}/`, join(balancer.directory, 'muster.yaml'))
      .then(() => tier.ask(balancer, 'apply'))
  await use(`${tier.ip(8)}:53`, dns.address)
  await untilServing(balancer, [`${tier.ip(2)}:${tier.ports.web}`])
  await expect(use(dns.address, `${tier.ip(8)}:53`)).rejects.toThrow(/stays active, with 1 server/)
  expect(await askMany(tier.site)).toEqual(['web-2'])
})

test("a pool that is switched to another DNS name keeps none of the old name's servers", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const address = (host: number) => `${tier.ip(host)}:${tier.ports.web}`
  for (const host of [2, 3, 4, 5]) tier.web(`web-${host}`, host)
  const dns = new NameServer(tier)
  await dns.start()
  await dns.setHosts([2, 3, 4, 5].map(host => `${tier.ip(host)} ${host < 5 ? 'blue' : 'green'}.test`))
  const balancer = tier.balancer({}, { providers: { dns: { address: dns.address } } }, undefined, {
    pools: { web: { check: LONG_TIMEOUT_CHECK, from: { dns: 'blue.test' } } },
  })
  await untilServing(balancer, [2, 3, 4].map(address))
  await tier.exec('sed', '-i', 's/blue/green/', join(balancer.directory, 'muster.yaml'))
  expect(await tier.ask(balancer, 'apply')).not.toContain('In case the list is incomplete')
  expect(await tier.ask(balancer, 'status').catch(String)).not.toContain('disappeared from')
  await untilServing(balancer, [address(5)])
})
