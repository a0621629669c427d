import { expect, test } from 'vitest'
import { IMAGE } from '../../harness/docker-engine.ts'
import { DockerClient } from '../../../src/base/docker/index.ts'
import { ensureNetwork } from '../../../src/host/supervisor/drivers/container/networks.ts'
import { docker } from './engine.ts'

function idsOf(network: string): string[] {
  return docker.docker(`network ls -q --filter name=^${network}$`).split('\n')
}

test('containers that start at the same time make their shared network once', async () => {
  const engine = new DockerClient(docker.socket)
  await Promise.all(['shop_a', 'shop_a', 'shop_ab', 'shop_a'].map(name => ensureNetwork(engine, name)))
  expect([...idsOf('shop_a'), ...idsOf('shop_ab')]).toEqual([expect.any(String), expect.any(String)])
})

test('of several networks with one name, the one with containers stays', async ({ skip }) => {
  const engine = new DockerClient(docker.socket)
  const create = () => engine.execute('POST', '/networks/create', { body: { Name: 'shop_b' } })
  await create()
  const used = idsOf('shop_b')
  docker.docker(`run --detach --network shop_b ${IMAGE} sleep 60`)
  await Promise.all([create(), create()]).catch(() => skip('this engine allows no duplicates'))
  await ensureNetwork(engine, 'shop_b')
  expect(idsOf('shop_b')).toEqual(used)
})
