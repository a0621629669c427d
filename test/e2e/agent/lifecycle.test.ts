/** Tests interrupted starts, shutdowns that leave processes running, and invalid configurations. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { expect, test } from 'vitest'
import { MUSTER, programPath, WEBAPP } from '../../harness/programs.ts'
import {
  ask,
  linesOf,
  loadOn,
  LONG_TIMEOUT_CHECK,
  siteTemplate,
  Tier,
  type TierAgent,
  untilReady,
} from '../../harness/tier.ts'
import { eventually, until } from '../../harness/wait.ts'

/**
 * Returns a command that appends its PID to the file `pids`. On SIGTERM, it appends "asked" and keeps
 * running.
 */
const stubborn = (pids: string) => [
  'sh',
  '-c',
  `trap 'echo asked >> ${pids}' TERM; echo $$ >> ${pids}; while :; do sleep 0.05; done`,
]
/**
 * Starts an agent that never finishes starting. Its service runs, but the agent keeps waiting for an
 * HAProxy that hangs.
 */
async function startsFor(tier: Tier, services: object, pids: string): Promise<TierAgent> {
  const haproxy = join(tier.directory, 'hanging-haproxy')
  const script = `case " $* " in *" -db "*) exec sleep 3600 ;; esac; exec ${programPath('haproxy')} "$@"`
  writeFileSync(haproxy, `#!/bin/sh\n${script}\n`, { mode: 0o755 })
  const agent = tier.muster('a', 1, { balancer: { haproxy }, services })
  await eventually(
    () => linesOf(pids),
    lines => lines.length === 1,
  )
  return agent
}

test.concurrent('SIGTERM stops an agent that is still starting, a second SIGTERM speeds that up, and no service is left running', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const pids = join(tier.directory, 'pids')
  const services = { slow: { command: stubborn(pids), stop: { timeout: '30s' } } }
  const agent = await startsFor(tier, services, pids)
  await tier.signal('a', 'HUP') // SIGHUP must not stop the agent.
  await tier.signal('a', 'TERM')
  await eventually(
    () => linesOf(pids),
    lines => lines.includes('asked'),
  )
  await tier.signal('a', 'TERM')
  expect(await agent.process.exited).toBe(0)
  expect(agent.process.output).not.toContain('the agent is up')
  await expect(tier.signal(Number(linesOf(pids)[0]), '0')).rejects.toThrow()
})

test.concurrent('with stop_timeout, an agent exits in time even if its service ignores SIGTERM', async () => {
  await using tier = await Tier.open()
  const pids = join(tier.directory, 'pids')
  const services = { slow: { command: stubborn(pids), stop: { timeout: '1h' } } }
  const agent = tier.muster('a', 1, { services, stop_timeout: '2s' })
  await eventually(
    () => agent.status(),
    ({ services: [slow] }) => slow?.state === 'ready',
  )
  await until(() => linesOf(pids).length === 1) // The service has installed its signal handler.
  await tier.signal('a', 'TERM')
  expect(await agent.process.exited).toBe(0)
  expect(linesOf(pids)).toContain('asked')
  await expect(tier.signal(Number(linesOf(pids)[0]), '0')).rejects.toThrow()
})

test.concurrent('the output of a command after -- is printed unchanged, and the agent exits with its status once it fails permanently', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'muster-command-'))
  const app = 'printf "\\033[32mhello\\033[0m %s\\n" "$PORT"; exit 7'
  const dirs = ['--state-dir', join(directory, 's'), '--run-dir', join(directory, 'r')]
  const options = ['--bind', '127.0.30.9', '--rpc-addr', 'false', ...dirs]
  const env = { ...process.env, MUSTER_PORT: '3999', MUSTER_EXIT_AFTER: '2' }
  const running = spawn(MUSTER, ['agent', ...options, '--', 'sh', '-c', app], { env })
  const output = text(running.stdout)
  const [status] = await once(running, 'exit')
  rmSync(directory, { recursive: true })
  expect(await output).toBe('\x1b[32mhello\x1b[0m 3999\n'.repeat(2))
  expect(status).toBe(7)
})

test.concurrent('if an agent gets SIGUSR2 while it is starting, its services keep running and the next agent adopts them', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const pids = join(tier.directory, 'pids')
  const services = { slow: { command: stubborn(pids), stop: { timeout: '100ms' } } }
  const agent = await startsFor(tier, services, pids)
  await tier.signal('a', 'USR2')
  expect(await agent.process.exited).toBe(0)
  expect(agent.process.output).not.toContain('the agent is up')
  const next = tier.muster('a', 1, { services })
  const status = await eventually(
    () => next.status(),
    ({ services }) => services[0]?.state === 'ready',
  )
  const [pid] = readFileSync(pids, 'utf8').split('\n')
  expect(linesOf(pids)).toEqual([pid])
  expect(status.services[0]?.pid).toBe(Number(pid))
})

test.concurrent('a second agent with the same run directory touches neither HAProxy nor the services of the first', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const balancer = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  tier.backend('web-2', 2)
  await untilReady(balancer, ['web-2'])
  const before = await balancer.status()
  const file = join(tier.directory, 'second.yaml')
  const first = JSON.parse(readFileSync(join(balancer.directory, 'muster.yaml'), 'utf8')) as Record<
    string,
    object
  >
  const own = {
    cluster: { bind: tier.gossip(3), rpc: false },
    state_dir: join(tier.directory, 'other'),
    api: { socket: join(tier.directory, 'other.sock') },
    services: { mark: { command: ['touch', join(tier.directory, 'started')] } },
  }
  writeFileSync(file, JSON.stringify({ ...first, ...own }))
  const second = tier.run('second', [process.execPath, MUSTER, 'agent', '-f', file])
  expect(await second.exited).toBe(1)
  expect(second.output).toMatch(/another agent \(pid \d+\) already uses .* nothing was started/)
  expect(existsSync(join(tier.directory, 'started'))).toBe(false)
  expect((await balancer.status()).balancer).toEqual(before.balancer)
  expect(await ask(tier.site)).toBe('web-2')
})

/** Returns the settings of a service that runs the sample application on `port`, in the pool `web`. */
const webOn = (tier: Tier, host: number, port: number, tag: string) => {
  const ip = tier.ip(host)
  const env = {
    PORT: String(port),
    HOST: ip,
    SERVER_IP: ip,
    SERVER_NAME: `web-${host}`,
    SERVER_TAG: tag,
  }
  return { command: [process.execPath, WEBAPP], env, pool: 'web', port, ready: { http: '/' } }
}

test.concurrent('a service that is renamed in the configuration is drained and replaced, and one that is removed is stopped', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const balancer = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  tier.muster('web-3', 3, {
    cluster: { join: [tier.gossip(1)] },
    services: { web: webOn(tier, 3, 3000, 'a') },
  })
  const pids = join(tier.directory, 'pids')
  const other = { command: ['sh', '-c', `echo $$ > ${pids}; exec sleep 600`] }
  const before = tier.muster('web-2', 2, {
    cluster: { join: [tier.gossip(1)] },
    services: { web: webOn(tier, 2, 3000, 'a'), other },
  })
  await untilReady(balancer, ['web-2', 'web-3'])
  const load = loadOn(tier)
  await tier.signal('web-2', 'USR2')
  expect(await before.process.exited).toBe(0)
  const next = tier.muster('web-2', 2, {
    cluster: { join: [tier.gossip(1)] },
    services: { app: webOn(tier, 2, 3000, 'b') },
  })
  await eventually(
    () => next.status(),
    ({ services }) => services.map(({ name, state }) => `${name} ${state}`).join() === 'app ready',
  )
  await expect(tier.signal(Number(readFileSync(pids, 'utf8')), '0')).rejects.toThrow()
  await untilReady(balancer, ['web-2', 'web-3'])
  await load.stop()
  expect(load.stats()).toMatchObject({ lost: 0, inFlight: 0 })
})

test.concurrent('HAProxy stops when `balancer` is removed from the configuration, but keeps running if only its command changed', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const balancer = tier.balancer()
  tier.backend('web-2', 2)
  await untilReady(balancer, ['web-2'])
  const pid = (await balancer.status()).balancer?.haproxy.pid
  await tier.signal('lb', 'USR2')
  await balancer.process.exited
  const wrapped = join(tier.directory, 'haproxy')
  writeFileSync(wrapped, `#!/bin/sh\nexec ${programPath('haproxy')} "$@"\n`, { mode: 0o755 })
  const again = tier.muster('lb', 1, {
    node: { tags: { role: 'balancer' } },
    balancer: {
      haproxy: wrapped,
      stats: `${tier.ip(1)}:1936`,
      frontends: { http: { bind: `${tier.ip(1)}:8080`, pool: 'web' } },
      pools: { web: { check: { http: '/' } } },
    },
  })
  await untilReady(again, ['web-2'])
  expect((await again.status()).balancer?.haproxy.pid).toBe(pid)
  expect(again.process.output).not.toContain('restarting')
  await tier.signal('lb', 'USR2')
  await again.process.exited
  const without = tier.muster('lb', 1, {})
  await eventually(
    () => without.status(),
    ({ services }) => services.length === 0,
  )
  await expect(tier.signal(Number(pid), '0')).rejects.toThrow()
})

test.concurrent('an agent with an invalid configuration exits with status 2 before it starts any service', async () => {
  await using tier = await Tier.open()
  const mark = join(tier.directory, 'started')
  const services = { mark: { command: ['touch', mark] } }
  const site = `${tier.ip(1)}:8080`
  const template = (name: string, text: string) => {
    const path = join(tier.directory, name)
    writeFileSync(path, text)
    return { template: path, pools: { web: {} } }
  }
  const taken = createServer().listen(8080, tier.ip(1))
  await once(taken, 'listening')
  const cases: [object, string][] = [
    [{ balancer: { template: join(tier.directory, 'none.hbs') } }, 'cannot read the template'],
    [{ balancer: template('broken.hbs', 'global\n{{#each addresses}}') }, 'broken.hbs'],
    [
      {
        balancer: template(
          'refused.hbs',
          `global\n    no-such-word\nfrontend x\n    bind ${tier.ip(1)}:8081\n`,
        ),
      },
      'no-such-word',
    ],
    [
      { balancer: { frontends: { http: { bind: site, pool: 'web' } }, stats: false } },
      `balancer.frontends.http.bind: cannot listen on ${site}: `,
    ],
    [{ node: { tags: { long: 'x'.repeat(600) } } }, '512 bytes'],
  ]
  for (const [at, [config, words]] of cases.entries()) {
    const agent = tier.muster(`a${at}`, 1, { ...config, services })
    expect(await agent.process.exited, words).toBe(2)
    expect(agent.process.output).toContain(words)
  }
  taken.close()
  expect(existsSync(mark)).toBe(false)
})

test.concurrent('a load balancer with a broken template starts with the last good haproxy.cfg, and logs the problem', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const path = join(tier.directory, 'site.hbs')
  writeFileSync(path, siteTemplate(tier))
  const config = { balancer: { template: path, pools: { web: {} } } }
  const first = tier.balancer({}, config)
  tier.backend('web-2', 2)
  await untilReady(first, ['web-2'])
  await tier.signal('lb', 'TERM')
  expect(await first.process.exited).toBe(0)
  writeFileSync(path, '{{#each addresses}}')
  const second = tier.balancer({}, config)
  expect(
    await eventually(
      () => ask(tier.site),
      name => name === 'web-2',
    ),
  ).toBe('web-2')
  expect(second.process.output).toContain('the template is broken')
  writeFileSync(path, siteTemplate(tier).replace('timeout server 9s', 'timeout server 8s'))
  await tier.signal('lb', 'HUP')
  await eventually(
    () => readFileSync(join(second.directory, 's/haproxy.cfg'), 'utf8'),
    text => text.includes('timeout server 8s'),
  )
  expect(await ask(tier.site)).toBe('web-2')
})

test.concurrent('after muster leave, the agent exits with a status that its systemd unit does not restart (P51)', async () => {
  await using tier = await Tier.open()
  const unit = readFileSync(join(MUSTER, '../../examples/service-managers/muster.service'), 'utf8')
  const assignments = [...unit.matchAll(/^Environment=(\w+)=(.*)$/gm)]
  const env = Object.fromEntries(assignments.map(([, name, value]) => [name, value]))
  const leaving = tier.muster('a', 1, {}, env)
  const replaced = tier.muster('b', 2, {}, env)
  for (const agent of [leaving, replaced]) await agent.process.untilOutput('the agent is up')
  await tier.ask(leaving, 'leave')
  const status = await leaving.process.exited
  expect(unit).toContain(`\nRestartPreventExitStatus=${status}\n`)
  expect(unit).toContain(`\nSuccessExitStatus=${status}\n`)
  await tier.signal('b', 'USR2')
  expect(await replaced.process.exited).toBe(0)
})
