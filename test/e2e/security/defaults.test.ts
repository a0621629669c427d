/** Tests that the default settings expose neither the load balancer nor the agent's secrets. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { MUSTER, programPath } from '../../harness/programs.ts'
import { LONG_TIMEOUT_CHECK, Tier, untilReady } from '../../harness/tier.ts'

const KEY = Buffer.alloc(32, 7).toString('base64')

test('a load balancer has no statistics page by default, and still reports its servers (S83)', async () => {
  await using tier = await Tier.open()
  const frontends = { http: { bind: new URL(tier.site).host, pool: 'web' } }
  const pools = { web: { check: LONG_TIMEOUT_CHECK } }
  const balancer = tier.muster('lb', 1, { balancer: { frontends, pools } })
  tier.backend('web-2', 2)
  await untilReady(balancer, ['web-2'])
  expect((await fetch(tier.site)).status).toBe(200)
  expect(readFileSync(join(balancer.directory, 's/haproxy.cfg'), 'utf8')).not.toContain('stats enable')
})

test.for([
  ['nobody by default, and cannot read the cluster key', {}, 'nobody 0'],
  ['root if MUSTER_USER says so', { MUSTER_USER: 'root' }, 'root 1'],
] as const)("a container's command runs as %s (S83)", { tags: 'root' }, async ([, env, expected]) => {
  await using tier = await Tier.open()
  // As in a container, the agent is the first process, and has its own /run and /var/lib.
  const mounts = 'mount -t tmpfs tmpfs /run && mount -t tmpfs tmpfs /var/lib && exec "$@"'
  const container = [programPath('unshare'), '-pf', '--kill-child', '--mount-proc', 'sh', '-c', mounts]
  const agent = [process.execPath, MUSTER, 'agent', '--bind', tier.gossip(1)]
  const report = 'echo "user: $(id -un) $(cat /proc/1/environ | grep -ac ENCRYPT)"; exec sleep 600'
  const running = tier.run('container', [...container, 'sh', ...agent, '--', 'sh', '-c', report], {
    MUSTER_CLUSTER_ENCRYPT: KEY,
    ...env,
  })
  expect(await running.untilOutput(/^user: /m)).toContain(`user: ${expected}\n`)
})
