/**
 * Tests that a compromised application can't gain more privileges than its own user has, and can't see
 * any key. These tests need root.
 */
import { execFileSync } from 'node:child_process'
import {
  chmodSync,
  chownSync,
  existsSync,
  mkdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { linesOf, Tier, type TierAgent } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { loadConfig, loadLastGoodConfig } from '../../../src/config/index.ts'
import { saveLastGoodConfig } from '../../../src/config/last-good.ts'
import { findAccount, silentLog } from '../../../src/base/tools/index.ts'

const NOBODY = findAccount('nobody') ?? { uid: 0, gid: 0, home: '' }
const KEY = Buffer.alloc(32, 9).toString('base64')
/** False inside a user namespace, where root cannot become another user. */
const hasAllUsers = /^\s*0\s+0\s+4294967295/.test(readFileSync('/proc/self/uid_map', 'utf8'))
const asRoot = test.runIf(process.getuid?.() === 0 && hasAllUsers)

/** Creates a directory that the application's user owns. */
function appDirectory(tier: Tier): string {
  const app = join(tier.directory, 'app')
  chmodSync(tier.directory, 0o755)
  mkdirSync(app)
  chownSync(app, NOBODY.uid, NOBODY.gid)
  return app
}

/** Waits until the last line of a file is `last`, and returns all of the file's lines. */
function written(path: string, last = 'end'): Promise<string[]> {
  return eventually(
    () => linesOf(path),
    lines => lines.at(-1) === last,
  )
}

function untilRunning(agent: TierAgent) {
  return eventually(
    () => agent.status(),
    ({ services }) => services.every(({ state }) => state === 'ready'),
  )
}

test("services, finish commands and event handlers don't inherit the environment variables that hold Muster's settings", async () => {
  await using tier = await Tier.open()
  const dump = (name: string) => `(env; echo end) >${tier.directory}/${name}.env`
  const finish = { command: ['sh', '-c', dump('finish')] }
  const web = { command: dump('web'), finish, restart: { quarantine_after: 1 } }
  const secrets = { MUSTER_CLUSTER_ENCRYPT: KEY, MUSTER_CLUSTER_RPC_AUTH: KEY, SERF_RPC_AUTH: KEY }
  const config = { services: { web }, event_handlers: [`member-join=${dump('handler')}`] }
  const agent = tier.muster('web-1', 1, config, { ...secrets, MUSTER_NEXT_KEY: KEY, COLOUR: 'red' })

  for (const name of ['web', 'finish', 'handler']) {
    const variables = await written(join(tier.directory, `${name}.env`))
    expect(variables).toContain('COLOUR=red')
    expect(variables.filter(line => line.includes(KEY))).toEqual([])
  }
  await eventually(
    () => agent.status(),
    () => true,
  )
  // So the agent itself still has the key.
  expect(await tier.ask(agent, 'plan')).toBe('this host already has this configuration')
})

asRoot(
  "root does not run a service's programs, load its libraries or enter its directories",
  async () => {
    await using tier = await Tier.open()
    const app = appDirectory(tier)
    for (const name of ['setpriv', 'env', 'sh'])
      writeFileSync(join(app, name), `#!/bin/sh\n/usr/bin/id -u >>${app}/planted\n`, { mode: 0o755 })
    // With these environment variables, the dynamic loader writes a file for each program, and the
    // file's owner shows which user ran the program.
    mkdirSync(join(app, 'loads'))
    chownSync(join(app, 'loads'), NOBODY.uid, NOBODY.gid)
    writeFileSync(join(app, '.env'), `LD_DEBUG=files\nLD_DEBUG_OUTPUT=${app}/loads/by\n`)
    mkdirSync(join(tier.directory, 'private/open'), { recursive: true })
    chmodSync(join(tier.directory, 'private'), 0o700)
    symlinkSync(join(tier.directory, 'private/open'), join(app, 'current'))
    const report = (name: string) =>
      `echo hello >>/dev/stderr && (id -un; echo "$HOME $USER $LOGNAME $ODD"; grep NoNewPrivs /proc/self/status; echo end) >${app}/${name}`
    const env = { PATH: `${app}:/usr/bin:/bin`, ODD: `a 'b' \${V0} #d` }
    const common = { user: 'nobody', cwd: app, env, restart: { quarantine_after: 1 } }
    const finish = { command: ['/bin/sh', '-c', report('finish')] }
    const agent = tier.muster('web-1', 1, {
      services: {
        web: { ...common, command: report('web'), env_file: `${app}/.env`, finish },
        mail: { ...common, command: report('mail'), no_new_privileges: false },
        spy: { ...common, command: 'sleep 600', cwd: `${app}/current` },
      },
    })

    const own = ['nobody', `${NOBODY.home} nobody nobody ${env.ODD}`]
    expect(await written(join(app, 'web'))).toEqual([...own, 'NoNewPrivs:\t1', 'end'])
    expect(await written(join(app, 'finish'))).toEqual([...own, 'NoNewPrivs:\t1', 'end'])
    const inherited = /NoNewPrivs:.*/.exec(readFileSync('/proc/self/status', 'utf8'))?.[0]
    expect(await written(join(app, 'mail'))).toEqual([...own, inherited, 'end'])
    expect(existsSync(join(app, 'planted'))).toBe(false)
    const owners = execFileSync('find', [
      join(app, 'loads'),
      '-type',
      'f',
      '-printf',
      '%u\n',
    ]).toString()
    expect(new Set(owners.trim().split('\n'))).toEqual(new Set(['nobody']))
    await eventually(
      () => agent.status(),
      ({ services }) => /cd.*current/.test(services.find(({ name }) => name === 'spy')?.reason ?? ''),
    )
  },
)

asRoot(
  "an env_file cannot expose root's files to a service, and a tampered env_file does not stop the next agent",
  async () => {
    await using tier = await Tier.open()
    const app = appDirectory(tier)
    const envFile = `${app}/.env`
    const secret = `${tier.directory}/secret`
    const path = `${tier.directory}/m.yaml`
    writeFileSync(secret, 'TOKEN=of-root\n', { mode: 0o600 })
    const input = { files: [{ kind: 'file', path }] } as const
    const load = (service: object) => {
      writeFileSync(path, `state_dir: ${tier.directory}\nservices: ${JSON.stringify({ web: service })}`)
      return loadConfig(input)
    }
    const web = { command: 'true', user: 'nobody', env_file: envFile }
    expect(load({ ...web, env_file: secret }).services[0]?.envFiles?.[0]?.variables).toEqual({
      TOKEN: 'of-root',
    })
    writeFileSync(envFile, 'TOKEN=own\n')
    await saveLastGoodConfig(load(web), silentLog)

    rmSync(envFile)
    symlinkSync(secret, envFile)
    expect(() => load({ image: 'shop', env_file: envFile })).toThrow(
      'Permission denied for user nobody',
    )
    expect(() => load(web)).toThrow(`cannot read ${envFile}: Permission denied for user nobody`)
    rmSync(envFile)
    execFileSync('mkfifo', [envFile])
    expect(() => load(web)).toThrow('it is not a regular file')
    expect(loadLastGoodConfig(input)?.services[0]?.envFiles?.[0]?.variables).toEqual({ TOKEN: 'own' })
  },
)

asRoot(
  "a configuration is refused if a service's user can change a program or setting that root uses",
  async () => {
    await using tier = await Tier.open()
    const app = appDirectory(tier)
    const web = { command: 'true', user: 'nobody', cwd: app }
    const load = (config: { services?: object; [key: string]: unknown }, folder = tier.directory) => {
      const path = join(folder, 'muster.yaml')
      writeFileSync(path, JSON.stringify({ ...config, services: { web, ...config.services } }))
      return () => loadConfig({ files: [{ kind: 'file', path }] })
    }
    const refusal = `user nobody of service web can change ${app}`
    symlinkSync(app, join(tier.directory, 'link'))
    mkdirSync(join(tier.directory, 's6/job'), { recursive: true })
    symlinkSync(join(app, 'run'), join(tier.directory, 's6/job/run'))

    expect(load({ run_dir: '/tmp/muster-that-the-agent-will-make' })).not.toThrow()
    expect(load({}, app)).toThrow(refusal)
    expect(load({ services_dir: app })).toThrow(refusal)
    expect(load({ services_dir: join(tier.directory, 's6') })).toThrow(refusal)
    expect(load({ state_dir: `${tier.directory}/link/state` })).toThrow(refusal)
    expect(load({ event_handlers: [`user:deploy=${app}/deploy.sh now`] })).toThrow(refusal)
    const file = join(app, 'file')
    writeFileSync(file, '')
    for (const config of [
      { notify: `sh ${file} >/dev/null` },
      {
        balancer: {
          pools: { web: { scale: { min: 2, max: 2, command: `sh ${file} $SCALE_REPLICAS` } } },
        },
      },
      { services: { job: { command: ['sh', file] } } },
      { services: { job: { command: 'true', env_file: file } } },
      { services: { job: { command: 'true', env: { PATH: `/usr/bin:${app}/bin` } } } },
      { services: { job: { command: 'true', before: `sh ${file}` } } },
      ...[`sh ${app}/later.sh`, `${app}/later`, `chown nobody ${app}/link`].map(command => ({
        services: { web: { ...web, before: [{ command, as_root: true }] } },
      })),
      { log: { ship: { file } } },
      { log: { ship: { otlp: { url: 'https://logs', token_file: file } } } },
      { balancer: { pools: { web: { error_page: file } } } },
      { balancer: { extra: { defaults: `errorfile 503 ${file}` } } },
    ])
      expect(load(config), JSON.stringify(config)).toThrow(refusal)
    const before = [`sh ${file}`, { command: `install -d -o nobody ${app}`, as_root: true }]
    expect(load({ services: { web: { ...web, before } } })).not.toThrow()
    expect(load({ notify: 'ls /tmp >/dev/null' })).not.toThrow()
    expect(load({ services: { job: { command: 'node job.js', cwd: app } } })).toThrow(
      'set `user: root`',
    )
    expect(
      load({ services: { job: { command: 'node job.js', cwd: app, user: 'root' } } }),
    ).not.toThrow()
  },
)

test('a restart rereads env_file, and the plan names the file and the environment variables that changed', async () => {
  await using tier = await Tier.open()
  const envFile = join(tier.directory, '.env')
  const seen = join(tier.directory, 'seen')
  writeFileSync(envFile, 'TOKEN=first\nOLD=1\n')
  const web = { command: `echo "$TOKEN $OLD$NEW" >>${seen}; exec sleep 600`, env_file: envFile }
  const agent = tier.muster('web-1', 1, { services: { web } })
  await untilRunning(agent)
  await written(seen, 'first 1')

  writeFileSync(envFile, 'TOKEN=second\nNEW=2\n')
  const plan = await tier.ask(agent, 'plan')
  expect(plan).toContain(`web: replaced, because ${envFile} has another TOKEN, a new NEW and no OLD`)
  expect(plan).not.toContain('second')
  await tier.ask(agent, 'restart', 'web', '--no-wait')
  expect(await written(seen, 'second 2')).toEqual(['first 1', 'second 2'])
  expect(await tier.ask(agent, 'plan')).toBe('this host already has this configuration')

  rmSync(envFile)
  await expect(tier.ask(agent, 'restart', 'web')).rejects.toThrow(
    `nothing was restarted: services.web.env_file: cannot read ${envFile}`,
  )
})
