/** Tests the rig itself, because other tests rely on how its network links behave. */
import { networkInterfaces } from 'node:os'
import { expect, test } from 'vitest'
import { Machines } from '../../harness/machines.ts'
import { WEBAPP } from '../../harness/programs.ts'
import { ask, Tier } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

/**
 * Returns true if host 1 gets a response from `port` on host 2 within half a second. Port 7946 is the
 * gossip port.
 */
async function reaches(hosts: Machines, port: number): Promise<boolean> {
  const url = `http://${hosts.ip(2)}:${port}/`
  // The first call loads `fetch`, which can take longer than the response.
  const asked = `fetch('data:,').then(() => fetch('${url}', { signal: AbortSignal.timeout(500) }))`
  const script = `${asked}.then(() => 'yes', () => 'no').then(it => process.stdout.write(it, () => process.exit()))`
  return (await hosts.network.exec(1, process.execPath, '-e', script)) === 'yes'
}

test('a host has one link for port 7946 and one for all other traffic, and each can be cut and restored separately', {
  tags: 'slow',
}, async () => {
  const hosts = await Machines.open([1, 2])
  await using tier = await Tier.open(hosts)
  const env = { HOST: '0.0.0.0', SERVER_IP: hosts.ip(2), SERVER_NAME: 'web-2' }
  for (const port of ['3000', '7946'])
    tier.run(`p${port}`, [process.execPath, WEBAPP], { ...env, PORT: port }, 2)
  const both = async () => [await reaches(hosts, 3000), await reaches(hosts, 7946)]
  /**
   * Polls until the links are in the `wanted` state. A working link may respond late, but a link that
   * is cut must never respond.
   */
  const soon = (wanted: boolean[]) =>
    eventually(
      both,
      seen => {
        expect(seen.filter((responses, at) => responses && wanted[at] === false)).toEqual([])
        return seen.join() === wanted.join()
      },
      100,
    )
  await soon([true, true])
  await hosts.network.cutLink(1, ['gossip'])
  await soon([true, false])
  await hosts.network.cutLink(2, ['data'])
  await hosts.network.healLink(1, ['gossip'])
  await soon([false, true])
  await hosts.network.healLink(2)
  await soon([true, true])
  await hosts.network.deafen(2, ['data'])
  await soon([false, true])
  await hosts.network.undeafen(2, ['data'])
  await soon([true, true])
})

test('clients reach host 1 while its links are cut, and the test network is removed afterwards', async () => {
  const hosts = await Machines.open([1])
  {
    await using tier = await Tier.open(hosts)
    const env = { PORT: '8080', HOST: '0.0.0.0', SERVER_IP: hosts.ip(1), SERVER_NAME: 'web-1' }
    tier.run('web-1', [process.execPath, WEBAPP], env)
    await hosts.network.cutLink(1)
    await eventually(
      () => ask(tier.site),
      name => name === 'web-1',
    )
    await eventually(
      () => Object.keys(networkInterfaces()),
      names => names.includes(hosts.network.clientCable),
    )
  }
  await eventually(
    () => Object.keys(networkInterfaces()),
    names => !names.includes(hosts.network.clientCable),
  )
})
