/**
 * Tests which hosts are sent which secrets. Host `a` has the database, `b` keeps its backups, both are
 * load balancers, and `c` only runs jobs.
 */
import { expect, test } from 'vitest'
import { DB, ModelSite, WEB } from '../../../test/support/model-site.ts'
import { readApplication } from '../../application/index.ts'
import { mayReceiveSecret, type Request } from '../plan/secrets.ts'
import { buildSite } from '../plan/site.ts'
import type { Intent } from '../plan/facts.ts'
import { createInitialFacts } from './observe.ts'
import { callHost, type HostCallContext } from './work.ts'

const FILE = {
  name: 'shop',
  hosts: ['a', 'b', 'c'],
  services: { web: { ...WEB, hosts: ['a', 'b'] }, db: DB, jobs: { command: 'work', hosts: 'c' } },
  backup: { repository: 's3:example.org/shop', password: 'long-enough-here' },
}
const OFFSITE = { ...FILE.backup, env: {} }
const TREE = { payload: Buffer.alloc(0) }
const DIGEST = '0'.repeat(32)

/**
 * Tries to send a request to every host.
 * @returns the names of the hosts that received it, joined into one string such as `ab`
 */
async function sendToAll(kind: 'deploy' | 'restore', ...[name, request]: Request): Promise<string> {
  const application = readApplication([{ path: 'muster.yaml', text: JSON.stringify(FILE) }], {})
  const reached: string[] = []
  const caller = {
    connectionTo: (host: string) => ({ call: async () => void reached.push(host) }),
    mayReceive: (host, secret) =>
      mayReceiveSecret(
        buildSite({ kind, application, skipped: [] } as unknown as Intent, createInitialFacts()),
        host,
        secret,
      ),
  } satisfies Pick<HostCallContext, 'mayReceive'> & Record<string, unknown>
  for (const host of FILE.hosts)
    await callHost(caller as unknown as HostCallContext, host, name, request).catch(
      (failure: unknown) => expect(String(failure)).toContain("muster.yaml doesn't allow this host"),
    )
  return reached.join('')
}

test.for<[string, Request, string]>([
  ["the bucket's credentials", ['listOffsite', { offsite: OFFSITE }], 'ab'],
  [
    "backup settings that contain the bucket's credentials",
    [
      'setBackups',
      {
        settings: { password: '', exclude: [], include: [], sources: {}, offsite: OFFSITE },
        checks: false,
      },
    ],
    'ab',
  ],
  ['the balancer key', ['promote', { balancerKey: 'key', listen: ':80' }], 'ab'],
  ["the load balancers' files", ['beginTree', { ...TREE, tree: `balancer-secrets.${DIGEST}` }], 'ab'],
  ["a database's files", ['beginTree', { ...TREE, tree: `settings-db.${DIGEST}` }], 'ab'],
  [
    'a build',
    ['build', { code: '', prefix: '', commands: [{ command: 'make', cwd: '', env: {} }] }],
    'ab',
  ],
])(
  'only the hosts that muster.yaml allows are sent %s, and no host is during a restore',
  async ([, request, hosts]) => {
    expect(await sendToAll('deploy', ...request)).toBe(hosts)
    const isOfService = request[0] === 'beginTree' && request[1].tree.startsWith('settings')
    if (!isOfService) expect(await sendToAll('restore', ...request)).toBe('')
  },
)

test("a host is not sent another host's part of a release", async () => {
  const site = new ModelSite('lan', 'lan', 'lan')
  const parts = site.plan({ file: FILE }).steps.filter(step => step.kind === 'store')
  const reached = await Promise.all(parts.map(({ input }) => sendToAll('deploy', 'store', input)))
  expect(reached).toEqual(['ab', 'ab', 'c'])
})
