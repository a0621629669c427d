/** Tests what a host, a process and a client can get at, during and after deploys. */
import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { DeployTier } from '../../harness/deploy-tier.ts'
import { eventually, until } from '../../harness/wait.ts'
import { ACCEPT, runAccepting } from '../../support/accepting.ts'

const DEPLOY = ['deploy', '--canary-time', '0']
/** Responds with the version and the secret. */
const SERVER = `const version = fs.readFileSync('version', 'utf8')
http.createServer((_, response) => response.end(version + ' ' + process.env.DSN)).listen(process.env.PORT)`
const WEB = { command: ['node', '-e', SERVER], domains: '*', env: { DSN: 'db://${PASSWORD}@db' } }

function operate(fleet: DeployTier) {
  const on = (host: number, script: string) => fleet.machines.processes(host).exec('sh', '-ec', script)
  return {
    on,
    muster: async (args: string[], env: Record<string, string> = {}, status = 0) => {
      const ended = await runAccepting(args, words => fleet.muster('shop', words, env))
      expect(ended.status, ended.output).toBe(status)
      return ended.output
    },
    visit: (path = '') => fetch(fleet.tier.site + path).then(response => response.text()),
    filesWith: (host: number, text: string) =>
      on(host, `grep -rlsF -D skip ${text} /run/state ${fleet.agent(host).directory} || :`),
  }
}

test('a rollback keeps the current secret, and a removal leaves none behind (S66, S75)', async () => {
  await using fleet = await DeployTier.open([1, 2])
  const { muster, visit, filesWith } = operate(fleet)
  const build = 'echo "$DSN" >baked'
  fleet.configure('shop', [1, 2], {
    web: { ...WEB, build },
    jobs: { command: 'sleep 600', hosts: fleet.destination(2), env: { KEY: '${JOBS}' } },
  })
  fleet.commit('shop', 'v1')
  await muster(DEPLOY, { PASSWORD: 'hush-first', JOBS: 'hush-jobs' })
  fleet.configure('shop', [1, 2], {
    web: { ...WEB, build },
    jobs: { command: 'sleep 601', hosts: fleet.destination(1), env: { KEY: '${JOBS}' } },
  })
  fleet.commit('shop', 'v2')
  await muster(DEPLOY, { PASSWORD: 'hush-second', JOBS: 'hush-jobs' })
  expect(await filesWith(2, 'hush-jobs')).toBe('')

  const output = await muster(['rollback', '--canary-time', '0'])
  await eventually(visit, body => body.startsWith('v1'))
  expect(await visit()).toBe('v1 db://hush-second@db')
  expect(output).toContain('the earlier build was given the earlier values of DSN')
  expect(output).toContain('jobs keeps its current settings')

  expect(await muster(['deploy', '--remove'])).toContain('deleted the secrets of shop')
  for (const host of [1, 2]) expect(await filesWith(host, 'hush-')).toBe('')
  await muster([...DEPLOY, '--force'], { PASSWORD: 'hush-third', JOBS: 'hush-jobs' })
  expect(await visit()).toBe('v2 db://hush-third@db')
})

test('a host that is deleted from muster.yaml loses the secrets, and leaves once no application uses it (P52)', async () => {
  await using fleet = await DeployTier.open([1, 2, 3])
  const { muster, on, filesWith } = operate(fleet)
  const env = { PASSWORD: 'hush-first' }
  const deployBlog = async (hosts: number[]) => {
    fleet.configure('blog', hosts, { jobs: { command: 'sleep 600' } })
    fleet.commit('blog', 'v1')
    const ended = await runAccepting([...DEPLOY, ACCEPT], words => fleet.muster('blog', words))
    expect(ended.status, ended.output).toBe(0)
  }
  fleet.configure('shop', [1, 2, 3], { web: WEB })
  fleet.commit('shop', 'v1')
  await muster(DEPLOY, env)
  await deployBlog([1, 2, 3])
  await muster(['drain', 'host-2', '--reason', 'new disk'])
  const readKey = async () => /\S{43}=/.exec(await muster(['keys', '--list']))?.[0]
  const key = await readKey()

  fleet.configure('shop', [1, 2], { web: WEB })
  expect(await muster(DEPLOY, env, 2)).toContain('The host stays in the cluster for blog')
  await muster([...DEPLOY, ACCEPT], env)
  expect(await filesWith(3, 'hush-')).toBe('')
  expect(await on(3, 'pgrep -c -u muster-shop || :; pgrep -c -u muster-blog')).toBe('0\n1\n')
  expect(await readKey()).toBe(key)
  expect(await muster(DEPLOY, env)).not.toContain('no longer in muster.yaml')

  await deployBlog([1, 2])
  await expect(fleet.agent(3).status()).rejects.toThrow('agent')
  expect(await muster(['members'])).not.toContain('host-3')
  expect(await readKey()).not.toBe(key)
  expect(await muster(['keys', '--list'])).toMatch(/^\S+ +\[2\/2\]$/m)
  expect(await fleet.tier.ask(fleet.agent(1), 'status')).toContain('new disk')
})

test('a new restriction applies before the new code starts, and until that code has stopped again (S68)', async () => {
  await using fleet = await DeployTier.open([1, 2])
  const { muster, visit } = operate(fleet)
  const env = { PASSWORD: 'hush' }
  fleet.configure('shop', [1, 2], { web: WEB })
  fleet.commit('shop', 'v1')
  await muster(DEPLOY, env)
  const seen = new Set<string>()
  const done = new AbortController()
  const visiting = (async () => {
    while (!done.signal.aborted) seen.add(await visit())
  })()

  fleet.configure('shop', [1, 2], { web: { ...WEB, ip_allow_list: ['192.0.2.1'] } })
  fleet.commit('shop', 'private')
  const deploy = fleet.start('shop', ['deploy', '--canary-time', '10m'], env)
  await deploy.untilOutput('web: ready')
  await until(() => seen.size > 1)
  await deploy.killAndWait('SIGINT')
  await eventually(visit, body => body.startsWith('v1'))
  done.abort()
  await visiting
  expect([...seen].sort()).toEqual(['Your address is not allowed.\n', 'v1 db://hush@db'])
})

test('a notify command gets its secrets unchanged, and not on its command line (S69)', async () => {
  await using fleet = await DeployTier.open([1])
  const { muster } = operate(fleet)
  const path = `${fleet.tier.directory}/notified`
  const notify = `printf '%s\\n' "\${URL}" 'in \${URL} quotes' >${path}; grep -c 'sword[1]' /proc/$$$$/cmdline >>${path} || :`
  const URL = 'pa$sword1`id`"\'\\'
  fleet.configure('shop', [1], { web: { ...WEB, env: {} } }, { notify })
  fleet.commit('shop', 'v1')
  await muster(DEPLOY, { URL })
  await muster(['notify', '--test'])
  expect(readFileSync(path, 'utf8')).toBe(`${URL}\nin ${URL} quotes\n0\n`)
})

test("a process and its build see only the host's system directories, and their host_paths (S67)", async () => {
  await using fleet = await DeployTier.open([1])
  const { muster, on } = operate(fleet)
  await on(1, 'mount -t tmpfs -o mode=755 tmpfs /srv; mkdir -m 777 /srv/photos /opt/blog')
  const look =
    'for path in /srv/* /opt/blog /media /data /etc/passwd; do [ ! -e $path ] || echo $path; done'
  const deploy = async (settings: object) => {
    fleet.configure('shop', [1], { web: { ...WEB, env: {}, build: `${look} >seen`, ...settings } })
    fleet.commit('shop', 'v1')
    await muster(DEPLOY)
    await on(1, 'mkdir -p /srv/later')
    return await muster([
      'run',
      'web',
      '--',
      'sh',
      '-c',
      `cat seen; ${look}; touch /srv/photos/a 2>/dev/null || :`,
    ])
  }
  expect((await deploy({})).match(/^\/.*/gm)).toEqual(['/etc/passwd', '/etc/passwd'])
  const both = ['/srv/photos', '/etc/passwd']
  expect((await deploy({ host_paths: '/srv/photos' })).match(/^\/.*/gm)).toEqual([...both, ...both])
  expect(await on(1, 'ls /srv/photos')).toBe('a\n')
})
