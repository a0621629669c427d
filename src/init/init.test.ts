import { createHash } from 'node:crypto'
import { once } from 'node:events'
import {
  appendFileSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { type AddressInfo, createServer } from 'node:net'
import { hostname, tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { beforeEach, expect, onTestFinished, test, vi } from 'vitest'
import { loadConfig } from '../config/index.ts'
import { silentLog, systemClock, systemRandom } from '../base/tools/index.ts'
import { Keyring } from '../gossip/memberlist/index.ts'
import { startSerf } from '../gossip/serf/index.ts'
import { readKeyFileOption } from '../cli/options/key-input.ts'
import { assertIsNewHost, CONFIG_FILE, configureHost } from './drivers/configure.ts'
import { readLogicalWorkingDirectory } from './drivers/host.ts'
import { DEFAULTS, type InitOptions } from './options.ts'
import { renderAgentConfig } from './muster-yaml.ts'
import { planInit } from './plan.ts'
import { buildJoinCommand } from './drivers/cluster.ts'

/** The root directory of a fake host on which HAProxy is installed. */
let root = ''

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'muster-init-'))
  onTestFinished(() => rmSync(root, { recursive: true }))
  write('/usr/sbin/haproxy', '')
})

function write(path: string, text: string): void {
  mkdirSync(dirname(join(root, path)), { recursive: true })
  writeFileSync(join(root, path), text)
}

const BALANCER = { balancer: true }

const configure = (options: Partial<InitOptions>) =>
  configureHost({ ...DEFAULTS, bind: '10.0.0.9', ...options }, root)

/** Returns the configuration as an agent reads it. */
const written = () => loadConfig({ files: [{ kind: 'file', path: join(root, CONFIG_FILE) }] })

test('the first host gets a configuration with a cluster key, which only root can read', async () => {
  await configure(BALANCER)
  expect(statSync(join(root, CONFIG_FILE)).mode & 0o777).toBe(0o600)
  const { cluster, services, balancer } = written()
  expect(cluster.keys?.[0]).toHaveLength(32)
  expect(services).toEqual([])
  expect(balancer?.frontends['http']).toMatchObject({ bind: [':80'], pool: null })
  expect(balancer?.pools).toEqual({})
})

test('an operator can append services to the generated file, and add a pool to the load balancer in one line', async () => {
  await configure(BALANCER)
  write(
    CONFIG_FILE,
    readFileSync(join(root, CONFIG_FILE), 'utf8').replace(
      'pools: {}',
      'pools: { web: { domains: ["*"] } }',
    ),
  )
  appendFileSync(
    join(root, CONFIG_FILE),
    'services:\n  web: { command: sleep 9, port: 3000, pool: web }\n',
  )
  expect(written().balancer?.frontends['http']).toMatchObject({ pool: 'web' })
  expect(written().services).toMatchObject([{ name: 'web', pool: 'web' }])
})

test('a cluster can be created with existing keys', async () => {
  const key = Buffer.alloc(32, 7)
  const balancerKey = Buffer.alloc(32, 8)
  write('/keys', `${key.toString('base64')}\n${balancerKey.toString('base64')}\n`)
  await configure({ ...BALANCER, ...(await readKeyFileOption({ keyFile: join(root, 'keys') })) })
  expect([...(written().cluster.keys?.[0] ?? [])]).toEqual([...key])
  expect([...(written().cluster.balancer_key ?? [])]).toEqual([...balancerKey])
})

test('only the join command for a load balancer includes the balancer key, and only a load balancer stores it', async () => {
  const { setup } = await configure(BALANCER)
  const { key, balancerKey } = setup
  expect(written().cluster.balancer_key).toHaveLength(32)
  expect(buildJoinCommand({ ...setup, balancer: false }, 'sudo ')).toBe(
    `echo ${key} | sudo muster init --join 10.0.0.9 --key-file -`,
  )
  expect(buildJoinCommand(setup)).toBe(
    `echo ${key} ${balancerKey} | muster init --join 10.0.0.9 --key-file - --balancer`,
  )
  write('/keys', `${key} ${balancerKey}\n`)
  const second = {
    ...(await readKeyFileOption({ keyFile: join(root, 'keys') })),
    join: ['127.0.0.1:1'],
  }
  await configure({ ...second, ...BALANCER })
  expect(readFileSync(join(root, CONFIG_FILE), 'utf8')).toContain(`balancer_key: ${balancerKey}`)
  await configure(second)
  expect(written().cluster.balancer_key).toBeUndefined()
  const { notes } = await configure({ ...second, ...BALANCER, balancerKey: undefined })
  expect(notes.join()).toContain('has no balancer key')
})

test('the generated file names the network interface rather than its address, unless --bind is given', () => {
  const host = {
    name: 'lb',
    ips: ['10.0.0.9'],
    interfaces: new Map([['10.0.0.9', 'eth0']]),
    ports: new Map(),
    hasHaproxy: true,
    hasOwnHaproxyConfig: false,
    cluster: undefined,
  }
  const yamlFor = (bind?: string) =>
    renderAgentConfig(planInit({ ...DEFAULTS, bind }, host, () => 'K').setup)
  expect(yamlFor()).toContain('interface: eth0')
  expect(yamlFor()).not.toContain('10.0.0.9')
  expect(yamlFor('10.0.0.9')).toContain('bind: 10.0.0.9:7946')
})

test('a host set up by muster init has its firewall enabled', async () => {
  await configure(BALANCER)
  expect(written().firewall.enabled).toBe(true)
})

test('a host that was set up before keeps its configuration, unless --force is given', async () => {
  await assertIsNewHost(false, root)
  await configure(BALANCER)
  const before = readFileSync(join(root, CONFIG_FILE), 'utf8')
  await expect(assertIsNewHost(false, root)).rejects.toThrow('muster apply')
  await assertIsNewHost(true, root)
  await configure(BALANCER)
  expect(readFileSync(join(root, `${CONFIG_FILE}.old`), 'utf8')).toBe(before)
})

test('an invalid value is reported, and nothing is written', async () => {
  await expect(configure({ ...BALANCER, key: 'short' })).rejects.toThrow('this is not a key')
  await expect(configure({ ...BALANCER, listen: 'x:y' })).rejects.toThrow('"x:y"')
  expect(() => statSync(join(root, CONFIG_FILE))).toThrow('ENOENT')
})

test("a program that already listens on the load balancer's port is named in the error", async () => {
  const server = createServer().listen(0, '127.0.0.1')
  onTestFinished(() => void server.close())
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  const hexPort = port.toString(16).toUpperCase().padStart(4, '0')
  const sockets = readFileSync('/proc/net/tcp', 'utf8').split('\n')
  // The other sockets belong to other tests.
  const own = sockets.filter(line => line.includes(`:${hexPort} 00000000:`))
  write('/proc/net/tcp', `${own.join('\n')}\n`)
  const holder = `(pid ${process.pid}) is listening on port ${port}`
  await expect(configure({ ...BALANCER, listen: `:${port}` })).rejects.toThrow(holder)
})

test("a modified haproxy.cfg is detected by comparing it with the package's checksum", async () => {
  const path = '/etc/haproxy/haproxy.cfg'
  const original = 'global\n'
  const md5 = createHash('md5').update(original).digest('hex')
  const fields = [
    'Package: haproxy',
    'Status: install ok installed',
    'Maintainer: x',
    'Architecture: all',
  ]
  write(
    '/var/lib/dpkg/status',
    [...fields, 'Version: 1', 'Conffiles:', ` ${path} ${md5}`, 'Description: x', ''].join('\n'),
  )
  write(path, `${original}listen mine\n`)
  await expect(configure(BALANCER)).rejects.toThrow(`muster import ${path}`)
  write(path, original)
  await configure(BALANCER)
})

test('a missing HAProxy is reported with installation instructions, but only on a load balancer', async () => {
  rmSync(join(root, 'usr'), { recursive: true })
  await expect(configure(BALANCER)).rejects.toThrow(/HAProxy is missing.*apt install haproxy/)
  await configure({})
})

test('a joining host is told immediately if its key is wrong or its name is taken', async () => {
  const key = Buffer.alloc(32, 7)
  const deps = { clock: systemClock, random: systemRandom, log: silentLog }
  await using serf = await startSerf(
    {
      name: hostname(),
      bind: { ip: '127.0.0.1', port: 0 },
      profile: 'lan',
      tags: { role: 'balancer' },
      keyring: new Keyring([key]),
    },
    deps,
  )
  const peer = { join: [`127.0.0.1:${serf.boundPort}`] }
  await expect(configure(peer)).rejects.toThrow('--key-file FILE')
  const wrongKey = Buffer.alloc(32, 8).toString('base64')
  await expect(configure({ ...peer, key: wrongKey })).rejects.toThrow('not the cluster key')
  const right = { ...peer, key: key.toString('base64') }
  await expect(configure(right)).rejects.toThrow(/already has a host .* --name /)
  expect(await configure({ ...right, name: 'web-1' })).toMatchObject({
    setup: { hasBalancer: true },
    notes: [],
  })
  expect(written().node.name).toBe('web-1')
  expect(written().cluster.join).toEqual(peer.join)
})

test('a host can be set up while the host that it joins is down', async () => {
  const key = Buffer.alloc(32, 7).toString('base64')
  const { notes, setup } = await configure({ join: ['127.0.0.1:1'], key })
  expect(notes).toEqual([expect.stringContaining('127.0.0.1:1 is not responding')])
  expect(buildJoinCommand({ ...setup, balancer: true })).toBe(
    `echo ${key} | muster init --join 127.0.0.1:1 --join 10.0.0.9 --key-file - --balancer`,
  )
})

test("the shell's working directory is reported without resolving symlinks such as current", () => {
  const before = process.cwd()
  const current = join(root, 'current')
  symlinkSync('usr', current)
  process.chdir(current)
  vi.stubEnv('PWD', current)
  onTestFinished(() => {
    process.chdir(before)
    vi.unstubAllEnvs()
  })
  expect(readLogicalWorkingDirectory()).toBe(current)
})
