import { expect, onTestFinished, test } from 'vitest'
import { addressesIn, encodeResponse, encodeQuery } from '../records.ts'
import { MulticastSockets } from './multicast.ts'

/** Loopback, so that no other host receives the packets. */
const LOOPBACK = { interface: 'lo', ipv4: true, ipv6: false }

function agent(port: number) {
  const found = new Set<number>()
  const waiting: (() => void)[] = []
  const sockets = new MulticastSockets(LOOPBACK, {
    handleQuery: packet =>
      encodeResponse(packet, {
        cluster: `test-${process.pid}`,
        node: `n${port}`,
        address: { ip: '127.0.0.1', port },
      }),
    handleResponse(packet) {
      for (const at of addressesIn(packet, `test-${process.pid}`, true)) found.add(at.port)
      for (const wake of waiting.splice(0)) wake()
    },
  })
  onTestFinished(() => sockets.close())
  const hears = async (ports: number[]) => {
    while (!ports.every(port => found.has(port))) await new Promise<void>(done => waiting.push(done))
  }
  const ask = () => sockets.sendQuery(encodeQuery(`test-${process.pid}`, 1))
  return { sockets, ask, hears }
}

test('several agents on one host receive the responses of each other and of themselves', async () => {
  const [a, b] = [agent(1), agent(2)]
  expect(await a.ask()).toEqual({ interfaces: 1, errors: [] })
  await a.hears([1])
  expect(await b.ask()).toEqual({ interfaces: 1, errors: [] })
  await b.hears([1, 2])
  await a.ask()
  await a.hears([1, 2])
})

test('a query on a missing network interface is sent nowhere, and the sockets can be closed twice', async () => {
  const sockets = new MulticastSockets(
    { interface: 'none-such', ipv4: true, ipv6: true },
    { handleQuery: () => undefined, handleResponse: () => undefined },
  )
  expect(await sockets.sendQuery(encodeQuery('x', 1))).toEqual({ interfaces: 0, errors: [] })
  sockets.close()
  sockets.close()
  expect(await sockets.sendQuery(encodeQuery('x', 1))).toEqual({ interfaces: 0, errors: [] })
})
