import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { expect, test } from 'vitest'
import { systemClock } from '../../base/tools/index.ts'
import { toListensEntries, UnattendedBalancers } from './unattended-balancers.ts'

const balancer = (name: string, status: string, port: number, ip = '127.0.0.1', bound = '') => ({
  name,
  status,
  ip,
  tags: { role: 'balancer' },
  record: { listens: new Map([[String(port), bound]]) },
})

const among = (...members: object[]) =>
  new UnattendedBalancers({ serf: { members: () => members as never }, clock: systemClock })

async function listen() {
  const server = createServer(socket => socket.destroy()).listen(0, '127.0.0.1')
  await once(server, 'listening')
  return Object.assign(server, { port: (server.address() as AddressInfo).port })
}

test('a load balancer is unattended if its port is open and its agent has failed or is silent', async () => {
  await using server = await listen()
  const { port } = server
  expect(await among(balancer('a', 'failed', port)).list()).toEqual(['a'])
  expect(await among(balancer('a', 'alive', port)).list()).toEqual([])
  expect(await among(balancer('a', 'alive', port)).list(() => true)).toEqual(['a'])
  expect(await among(balancer('a', 'left', port)).list(() => true)).toEqual([])
})

test('a closed port, or one that another program holds, is no sign of a failed load balancer', async () => {
  await using server = await listen()
  const { port } = server
  expect(await among(balancer('a', 'failed', port, '127.0.0.2')).list()).toEqual([])
  expect(await among(balancer('old', 'failed', port), balancer('new', 'alive', port)).list()).toEqual(
    [],
  )
  expect(await among(balancer('a', 'failed', port, '192.0.2.1', '127.0.0.1')).list()).toEqual([])
})

test.each([
  [':80', [['80', '']]],
  ['*:80', [['80', '']]],
  ['0.0.0.0:80 transparent', [['80', '']]],
  ['[::]:443 v6only', [['443', '']]],
  [':::443', [['443', '']]],
  ['10.0.0.5:8080-8090', [['8080', '10.0.0.5']]],
  ['ipv6@[fd00::50]:80', [['80', 'fd00::50']]],
  ['unix@/run/site.sock', []],
])('bind %s is announced as %j', (bind, entries) => {
  expect([...toListensEntries([{ bind: [bind] }])]).toEqual(entries)
})
