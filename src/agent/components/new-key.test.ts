import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import { expect, onTestFinished, test } from 'vitest'
import { VirtualClock } from '../../../test/simulator/virtual-clock.ts'
import { Scope } from '../../base/tools/index.ts'
import { Firewall } from '../../host/firewall/index.ts'
import { discardSavedClusterState, removeAbsentMembers } from './new-key.ts'

const WEB = { name: 'web-2', ip: '10.0.0.3', tags: {} }
const LB = { name: 'lb', ip: '10.0.0.1', tags: { role: 'balancer' } }
const THIEF = { name: 'thief', ip: '10.0.0.9' }

/**
 * Returns a host that has just received a new cluster key. Before the key changed, its firewall allowed
 * `LB` and `THIEF`.
 */
async function hostWithNewKey() {
  const stateDir = mkdtempSync(join(tmpdir(), 'new-key-'))
  onTestFinished(() => rmSync(stateDir, { recursive: true }))
  const path = join(stateDir, 'firewall.json')
  writeFileSync(path, JSON.stringify({ mayHaveTable: false, members: [LB, THIEF] }))
  const host = { config: { state_dir: stateDir }, clock: new VirtualClock(), log: { warn() {} } }
  await discardSavedClusterState(host as never)
  return {
    letIn: () => JSON.parse(readFileSync(path, 'utf8')).members.map(({ ip }: typeof LB) => ip),
    /**
     * Runs an agent for the given number of virtual seconds. `othersAt` returns the other members of
     * the cluster at each second.
     */
    async runAgent(seconds: number, othersAt: (second: number) => object[]) {
      await using scope = new Scope()
      let second = 0
      const config = {
        stateDir,
        runDir: stateDir,
        forgetAfterMs: 86_400_000,
        feedsTraefik: false,
        dockerSocket: '',
        toPeerPort: Number,
      }
      const firewall = await Firewall.open(config, { enabled: false, allow: [] }, host as never)
      firewall.sources.members = () => othersAt(second) as never
      scope.run(signal => firewall.watch(signal))
      const serf = { members: () => [{ name: 'web-1' }, ...othersAt(second)] }
      const parts = { firewall, docker: { routes: { forgetFormerHosts() {} } } }
      removeAbsentMembers({ ...host, serf, scope } as never, parts as never)
      for (; second < seconds; second++) {
        await setTimeout(0) // Let pending promises run before the clock advances.
        host.clock.advance(1_000)
      }
    },
  }
}

test('the firewall keeps allowing a load balancer that waits for the new key, however long the other hosts take', async () => {
  const host = await hostWithNewKey()
  await host.runAgent(100, () => [WEB])
  expect(host.letIn()).toContain(LB.ip)
  await host.runAgent(100, () => [WEB, LB])
  expect(host.letIn()).toEqual([WEB.ip, LB.ip])
})

test('the firewall blocks a host that has only the old key, even if a handover immediately follows the key change', async () => {
  const host = await hostWithNewKey()
  await host.runAgent(10, () => [LB])
  expect(host.letIn()).toContain(THIEF.ip)
  await host.runAgent(100, () => [LB])
  expect(host.letIn()).toEqual([LB.ip])
})
