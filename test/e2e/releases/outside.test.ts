/**
 * Tests `muster status` in an application's directory, and the address that the failover hook receives,
 * with real agents, HAProxy and SSH.
 */
import { writeFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { DeployTier } from '../../harness/deploy-tier.ts'
import { linesOf } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

async function open(settings = {}) {
  const fleet = await DeployTier.open([1], settings)
  const muster = async (name: string, line: string, status = 0) => {
    const ended = await fleet.muster(name, line.split(' '))
    expect(ended.status, ended.output).toBe(status)
    return ended.output
  }
  const deploy = (name: string, services: object, more: object = {}, status = 0) => {
    fleet.configure(name, [1], services, more)
    fleet.commit(name, 'v1')
    return muster(name, 'deploy --canary-time 0', status)
  }
  const web = { command: 'node app.js', env: fleet.env, domains: `http://${fleet.tier.ip(1)}` }
  return { fleet, muster, deploy, web, [Symbol.asyncDispose]: () => fleet[Symbol.asyncDispose]() }
}

test("the status probes each domain without waking a service, and doesn't mistake an IP allow list for an outage", {
  tags: 'system',
}, async () => {
  await using site = await open()
  const { fleet, muster, deploy, web } = site
  const admin = { ...web, domains: `${web.domains}/admin`, ip_allow_list: ['192.0.2.1'] }
  await deploy('shop', {
    web: { ...web, scale: { min: 0, max: 1, concurrency: 5, down_after: '3s' } },
    admin,
  })
  const isAsleep = async () =>
    (await fleet.agent(1).status()).services.every(({ name }) => !name.startsWith('shop_web'))
  await eventually(isAsleep, Boolean)
  expect(await muster('shop', 'status')).toMatch(/status: ok.*403 Forbidden.*without waking a service/s)
  expect(await muster('shop', 'status')).toMatch(/^web +none/m)

  // The load balancer is healthy, but the domain points to another address.
  await deploy('blog', { web: { ...web, domains: 'http://127.0.0.9' } }, {}, 1)
  expect(await muster('blog', 'status')).toMatch(/status: outage.*127\.0\.0\.9 +no connection/s)
  expect(await muster('blog', 'doctor', 1)).toMatch(/^critical: your machine requested/m)
})

test("the failover hook gets the public IP from any application's deploy, and move-address runs the hook", {
  tags: 'slow',
}, async () => {
  await using site = await open({ cluster: { balancer_key: Buffer.alloc(32, 7).toString('base64') } })
  const { fleet, muster, deploy, web } = site
  const calls = `${fleet.tier.directory}/calls`
  const hook = `[ $MUSTER_ACTION != activate ] || { ! cat ${calls}.error && echo $MUSTER_PUBLIC_IPV4 >>${calls}; }`
  const hostsAt = (ip: string) => ({ [fleet.destination(1)]: { public_ip: ip } })
  await deploy('shop', { web }, { balancer: { failover: { hook } }, hosts: hostsAt('198.51.100.1') })
  await deploy('blog', { jobs: { command: 'sleep 1d' } }, { hosts: hostsAt('198.51.100.2') })
  await eventually(
    () => linesOf(calls),
    all => all.at(-1) === '198.51.100.2',
  )

  expect(await muster('blog', 'move-address host-1')).toContain('the hook sent the clients')
  writeFileSync(`${calls}.error`, 'too many requests')
  expect(await muster('blog', 'move-address host-1', 4)).toContain('too many requests')
  await eventually(
    () => muster('shop', 'status'),
    output => output.includes('The failover hook on host-1 is failing'),
  )
})
