import { expect, test } from 'vitest'
import { IMAGE } from '../../harness/docker-engine.ts'
import { DockerClient } from '../../../src/base/docker/index.ts'
import { ensureNetwork } from '../../../src/host/supervisor/drivers/container/networks.ts'
import { docker } from './engine.ts'

function idsOf(network: string): string[] {
  return docker.docker(`network ls -q --filter name=^${network}$`).split('\n')
}

test('containers that start at the same time create their shared network only once', async () => {
  const engine = new DockerClient(docker.socket)
  await Promise.all(['shop_a', 'shop_a', 'shop_ab', 'shop_a'].map(name => ensureNetwork(engine, name)))
  expect([...idsOf('shop_a'), ...idsOf('shop_ab')]).toEqual([expect.any(String), expect.any(String)])
})

test('if several networks have the same name, the one with containers is kept', async ({ skip }) => {
  const engine = new DockerClient(docker.socket)
  const create = () => engine.execute('POST', '/networks/create', { body: { Name: 'shop_b' } })
  await create()
  const used = idsOf('shop_b')
  docker.docker(`run --detach --network shop_b ${IMAGE} sleep 60`)
  await Promise.all([create(), create()]).catch(() => skip('this engine allows no duplicates'))
  await ensureNetwork(engine, 'shop_b')
  expect(idsOf('shop_b')).toEqual(used)
})
