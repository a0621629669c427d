import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { apiRequest } from '../../../src/cluster/api/index.ts'
import { MUSTER, programPath } from '../../harness/programs.ts'
import { Tier } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

test('the agent notifies systemd and s6 when it is ready, and its service inherits neither notification channel', async () => {
  await using tier = await Tier.open()
  const path = (name: string) => join(tier.directory, name)
  const systemd = tier.run('systemd', [
    programPath('socat'),
    '-u',
    `UNIX-RECV:${path('notify')}`,
    'STDOUT',
  ])
  await eventually(() => existsSync(path('notify')), Boolean)
  const flags = ['--bind', tier.gossip(1), '--rpc-addr', 'false', '--notification-fd', '9']
  const directories = ['--state-dir', path('s'), '--run-dir', path('r')]
  const service = ['sh', '-c', 'env; ls -l /proc/$$/fd; echo end; exec sleep 600']
  const command = [process.execPath, MUSTER, 'agent', ...flags, ...directories, '--', ...service]
  const withDescriptor = ['sh', '-c', 'exec "$@" 9>"$0"', path('descriptor'), ...command]
  const agent = tier.run('agent', withDescriptor, { NOTIFY_SOCKET: path('notify') })

  await eventually(
    () => systemd.output,
    output => output === 'READY=1',
  )
  expect(readFileSync(path('descriptor'), 'utf8')).toBe('\n')
  await apiRequest(path('r/agent.sock'), 'GET /v1/status')
  const output = await agent.untilOutput(/^end$/m)
  expect(output).toContain('PORT=3000')
  expect(output).not.toMatch(/NOTIFY_SOCKET|descriptor/)
})
