import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join as joinPath } from 'node:path'
import { createServer, type Socket } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { until } from '../../../../test/harness/wait.ts'
import { seededRandom, silentLog, systemClock } from '../../../base/tools/index.ts'
import { Snapshot } from '../snapshot/snapshot.ts'
import type { Serf } from './serf.ts'
import type { SerfConfig } from './serf-config.ts'
import { startSerf } from './start-serf.ts'

const deps = { clock: systemClock, random: seededRandom(7), log: silentLog }

async function started(name: string, more: Partial<SerfConfig> = {}): Promise<Serf> {
  const bind = { ip: '127.0.0.1', port: 0 }
  const serf = await startSerf({ name, bind, profile: 'lan', tags: {}, ...more }, deps)
  onTestFinished(() => serf.stop())
  return serf
}

/** Starts a peer that accepts connections but never sends anything. */
async function silentPeer(): Promise<{ address: string; asked: Promise<unknown>; hangUp(): void }> {
  const sockets = new Set<Socket>()
  const hangUp = () => {
    for (const socket of sockets) socket.destroy()
  }
  const server = createServer(socket => void sockets.add(socket))
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  onTestFinished(() => {
    hangUp()
    server.close()
  })
  const at = server.address()
  if (at === null || typeof at === 'string') throw new Error('no port')
  return { address: `127.0.0.1:${at.port}`, asked: once(server, 'connection'), hangUp }
}

test('an unresponsive address does not delay joining another address', async () => {
  const [self, other, silent] = await Promise.all([started('self'), started('other'), silentPeer()])
  let isDone = false
  const stuck = self.join([silent.address], { ignoreOldEvents: true }).finally(() => {
    isDone = true
  })
  await silent.asked
  const joined = await self.join([`127.0.0.1:${other.boundPort}`], { ignoreOldEvents: true })
  expect(joined.contacted).toBe(1)
  expect(isDone).toBe(false)
  await self.stop()
  expect((await stuck).contacted).toBe(0)
})

test('new tags replace the old tags on the other node too, and its listeners are notified', async () => {
  const [self, other] = await Promise.all([
    started('self', { tags: { role: 'web' } }),
    started('other'),
  ])
  await self.join([`127.0.0.1:${other.boundPort}`])
  let tags: SerfConfig['tags'] | undefined
  other.onChange(() => (tags = other.members().find(({ name }) => name === 'self')?.tags))
  await self.setTags({ 'pool.web': '' }, { directTo: ['other'] })
  await until(() => tags?.['pool.web'] === '')
  expect(tags).toEqual({ 'pool.web': '' })
})

test('a join reports an address where nobody listens, and does not throw', async () => {
  const result = await (await started('self')).join(['127.0.0.1:9'])
  expect(result).toMatchObject({ contacted: 0, errors: [{ address: '127.0.0.1:9' }] })
})

test('a node can be stopped twice', async () => {
  const self = await started('self')
  await Promise.all([self.stop(), self.stop()])
  expect(self.state()).toBe('shutdown')
})

test('a node that no longer gossips accepts new tags without an error', async () => {
  const self = await started('self')
  await self.stop()
  await self.setTags({ role: 'web' })
})

test('a join that wants old user events is not starved by a series of joins that ignore them', async () => {
  const [self, other] = await Promise.all([started('self'), started('other')])
  const [first, second] = await Promise.all([silentPeer(), silentPeer()])
  const stuck = self.join([first.address], { ignoreOldEvents: true })
  await first.asked
  const order: string[] = []
  const wanted = self
    .join([`127.0.0.1:${other.boundPort}`], { ignoreOldEvents: false })
    .then(() => order.push('wanted'))
  const again = self.join([second.address], { ignoreOldEvents: true }).then(() => order.push('again'))
  void second.asked.then(() => order.push('second asked'))
  first.hangUp()
  await Promise.all([stuck, wanted, second.asked])
  second.hangUp()
  await again
  expect(order).toEqual(['wanted', 'second asked', 'again'])
})

test('a name conflict is reported if both nodes respond, but not if a node moved to a new address', async () => {
  const self = await started('self')
  const join = async (name: string) => {
    const node = await started(name)
    await node.join([`127.0.0.1:${self.boundPort}`], { ignoreOldEvents: true })
    return node
  }
  const portOf = (name: string) => self.members().find(member => member.name === name)?.port
  const names = new Set<string>()
  const readAlerts = () => {
    for (const alert of self.alerts()) if (alert.code === 'name-claimed') names.add(alert.name)
  }
  const old = await join('moved')
  await until(() => portOf('moved') !== undefined)
  await old.stop() // The node stops without leaving the cluster, as it would in a power loss.
  const moved = await join('moved')
  await until(() => {
    readAlerts()
    return portOf('moved') === moved.boundPort
  })
  await join('twin')
  await join('twin')
  await until(() => {
    readAlerts()
    return names.has('twin')
  })
  expect([...names]).toEqual(['twin'])
})

test('a node that lost its name in a conflict comes back once the winner is gone', {
  tags: 'slow',
}, async () => {
  const voter = await started('voter')
  const winner = await started('twin')
  const loser = await started('twin')
  for (const twin of [winner, loser]) await twin.join([`127.0.0.1:${voter.boundPort}`])
  await until(() => loser.state() === 'shutdown')
  await loser.setTags({ role: 'late' })
  await winner.stop()
  const twin = () => voter.members().find(({ name }) => name === 'twin')
  await until(() => twin()?.port === loser.boundPort && twin()?.tags['role'] === 'late')
  expect([twin()?.status, loser.alerts()]).toEqual(['alive', []])
})

test("a node repairs a forged clock in Serf's snapshot file, and resets the file after a key change", async () => {
  const directory = mkdtempSync(joinPath(tmpdir(), 'snapshot-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const snapshotPath = joinPath(directory, 'serf.snapshot')
  const peer = await started('peer')
  const nodes = `alive: peer 127.0.0.1:${peer.boundPort}\nalive: thief 127.0.0.1:1\n`
  writeFileSync(snapshotPath, `${nodes}event-clock: 70\nquery-clock: ${2 ** 53 - 1}\n`)
  const reset = joinPath(directory, 'reset')
  writeFileSync(reset, readFileSync(snapshotPath))
  const replayed = (path: string) => {
    const snapshot = new Snapshot(false)
    snapshot.replay(readFileSync(path, 'utf8'))
    return { ...snapshot.clocks, nodes: [...snapshot.nodes.keys()].sort() }
  }

  const renewed = await started('renewed', { snapshotPath: reset, resetsSnapshot: true })
  await until(() => renewed.members().length === 2)
  await renewed.stop()
  expect(replayed(reset)).toMatchObject({ eventClock: 0, queryClock: 0, nodes: ['peer', 'renewed'] })
  await (await started('repaired', { snapshotPath })).stop()
  expect(replayed(snapshotPath)).toMatchObject({ eventClock: 70, queryClock: 0 })
})
