import { createHash } from 'node:crypto'
import { once } from 'node:events'
import {
  chmodSync,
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
import { PassThrough } from 'node:stream'
import { beforeEach, expect, onTestFinished, test, vi } from 'vitest'
import { loadConfig } from '../../config/index.ts'
import { silentLog, systemClock, systemRandom } from '../../base/tools/index.ts'
import { Keyring } from '../../gossip/memberlist/index.ts'
import { startSerf } from '../../gossip/serf/index.ts'
import { givenKeys } from '../options/key-input.ts'
import { askQuestions } from './ask.ts'
import { assertIsNewHost, CONFIG_FILE, configureHost } from './configure.ts'
import { shellDirectory } from './host.ts'
import { balancerCommand, nextCommand } from './next-command.ts'
import { DEFAULTS, type InitOptions, parseScale } from './options.ts'
import { musterYaml } from './muster-yaml.ts'
import { planInit } from './plan.ts'

/** The files of a host with HAProxy and an application. */
let root = ''

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'muster-init-'))
  onTestFinished(() => rmSync(root, { recursive: true }))
  chmodSync(root, 0o755)
  write('/usr/sbin/haproxy', '')
  write('/srv/app/start.sh', '#!/bin/sh\n')
  chmodSync(join(root, 'srv/app/start.sh'), 0o755)
})

function write(path: string, text: string): void {
  mkdirSync(dirname(join(root, path)), { recursive: true })
  writeFileSync(join(root, path), text)
}

const BALANCER = { balancer: true }
const APP = { run: './start.sh --now', ready: '/up' }

const configure = (options: Partial<InitOptions>) =>
  configureHost({ ...DEFAULTS, dir: join(root, 'srv/app'), bind: '10.0.0.9', ...options }, root)

/** Returns the configuration as an agent reads it. */
const written = () => loadConfig({ files: [{ kind: 'file', path: join(root, CONFIG_FILE) }] })

test('the first host gets a configuration with a ring key, which only root can read', async () => {
  const { setup } = await configure({ ...BALANCER, ...APP })
  expect(statSync(join(root, CONFIG_FILE)).mode & 0o777).toBe(0o600)
  const { cluster, services, balancer } = written()
  expect(cluster.keys?.[0]).toHaveLength(32)
  expect(services[0]).toMatchObject({ name: 'web', cwd: setup.dir, port: 3000, pool: 'web' })
  expect(services[0]?.user).not.toBe('root')
  expect(balancer?.frontends['http']).toMatchObject({ pool: 'web' })
  expect(nextCommand(setup)).toBe(
    `echo ${setup.key} | muster init --join 10.0.0.9 --key-file - --run './start.sh --now' --dir ${setup.dir} --ready /up`,
  )
})

test('a balancer with --domain serves HTTPS for these names', async () => {
  await configure({ ...BALANCER, domain: ['example.org', 'www.example.org'] })
  expect(written().balancer?.frontends['http']?.tls?.hosts).toEqual(['example.org', 'www.example.org'])
})

test('a balancer with --address shares it, and a wrong address is refused', async () => {
  await configure({ ...BALANCER, address: ['10.0.0.50', '2001:db8::50'] })
  expect(written().balancer?.address).toEqual(['10.0.0.50', '2001:db8::50'])
  await expect(configure({ ...BALANCER, address: ['10.0.0.50/24'] })).rejects.toThrow('prefix length')
})

test('the options for the readiness check reach the file and the command for the next host', async () => {
  const { setup } = await configure({
    ...BALANCER,
    ...APP,
    domain: ['example.org'],
    readyTimeout: '90s',
  })
  expect(written().services[0]?.ready).toEqual({ http: '/up', host: 'example.org', timeout: 90_000 })
  expect(nextCommand(setup)).toContain('--ready /up --ready-host example.org --ready-timeout 90s')
  await configure({ ...APP, ready: 'tcp' })
  expect(written().services[0]?.ready).toEqual({ tcp: true })
})

test('a balancer notes that its application listens on loopback, and another host does not', async () => {
  const run = './start.sh --bind 127.0.0.1:$PORT app'
  await configure({ ...BALANCER, run })
  expect(written().services[0]).toMatchObject({ ip: '127.0.0.1', isOnLoopback: true })
  await configure({ run })
  expect(written().services[0]?.isOnLoopback).toBeUndefined()
})

test('--env-file and --release reach the file and the command for the next host', async () => {
  const path = join(root, 'srv/app/.env')
  const options = { ...BALANCER, ...APP, envFile: [path], release: 'npm run migrate' }
  await expect(configure(options)).rejects.toThrow(`cannot read ${path}`)
  write('/srv/app/.env', 'SECRET=1\n')
  const { setup, notes } = await configure(options)
  expect(written().services[0]).toMatchObject({
    envFiles: [{ path, variables: { SECRET: '1' } }],
    release: 'npm run migrate',
  })
  expect(nextCommand(setup)).toContain(`--env-file ${path} --release 'npm run migrate'`)
  expect(notes.join()).toContain('muster restart web --release')
})

test('--scale reaches the file and the command for the next host', async () => {
  const { setup } = await configure({ ...BALANCER, ...APP, scale: parseScale('3-12'), port: 'auto' })
  expect(written().services[0]?.scale).toMatchObject({ min: 3, max: 12 })
  expect(nextCommand(setup)).toMatch(/--dir \S+ --scale 3-12 --ready \/up$/)

  const fixed = await configure({ ...BALANCER, ...APP, scale: parseScale('3') })
  expect(written().services[0]?.scale).toMatchObject({ min: 3, max: 3 })
  expect(nextCommand(fixed.setup)).toContain('--scale 3 --port 3000')
  expect(fixed.notes.join()).toContain('each host runs at most one')
})

test('--scale is refused without an application, and with numbers that cannot be', async () => {
  await expect(configure({ ...BALANCER, scale: parseScale('3') })).rejects.toThrow(
    'this host runs none',
  )
  expect(() => parseScale('3-5000')).toThrow('at most 1000')
  for (const text of ['12-3', '', '3-', '-3', '3..12'])
    expect(() => parseScale(text)).toThrow('write 3, or 3-12')
})

test('only the line for a second balancer has the balancer key, and only a balancer keeps it', async () => {
  const { setup } = await configure({ ...BALANCER, domain: ['example.org'] })
  const { key, balancerKey } = setup
  expect(written().cluster.balancer_key).toHaveLength(32)
  expect(nextCommand(setup, 'sudo ')).toBe(
    `echo ${key} | sudo muster init --join 10.0.0.9 --key-file -`,
  )
  expect(balancerCommand(setup)).toBe(
    `echo ${key} ${balancerKey} | muster init --join 10.0.0.9 --key-file - --balancer --domain example.org`,
  )
  write('/keys', `${key} ${balancerKey}\n`)
  const second = { ...(await givenKeys({ keyFile: join(root, 'keys') })), join: ['127.0.0.1:1'] }
  const https = { ...second, ...BALANCER, domain: ['example.org'] }
  await configure(https)
  expect(readFileSync(join(root, CONFIG_FILE), 'utf8')).toContain(`balancer_key: ${balancerKey}`)
  await configure({ ...second, ...APP })
  expect(written().cluster.balancer_key).toBeUndefined()
  await expect(configure({ ...https, balancerKey: undefined })).rejects.toThrow(
    'needs the balancer key',
  )
})

test('the file names the network interface and not its address, unless --bind is given', () => {
  const host = {
    name: 'lb',
    ips: ['10.0.0.9'],
    interfaces: new Map([['10.0.0.9', 'eth0']]),
    ports: new Map(),
    hasHaproxy: true,
    hasOwnHaproxyConfig: false,
    app: undefined,
    ring: undefined,
  }
  const yamlFor = (bind?: string) => musterYaml(planInit({ ...DEFAULTS, bind }, host, () => 'K').setup)
  expect(yamlFor()).toContain('interface: eth0')
  expect(yamlFor()).not.toContain('10.0.0.9')
  expect(yamlFor('10.0.0.9')).toContain('bind: 10.0.0.9:7946')
})

test('a host that init has set up closes the ports of its servers', async () => {
  await configure(BALANCER)
  expect(written().firewall.enabled).toBe(true)
})

test('a balancer with --protocol h2 has a pool for gRPC', async () => {
  await configure({ ...BALANCER, protocol: 'h2' })
  expect(written().balancer?.pools['web']).toMatchObject({ protocol: 'h2' })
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

test('an invalid value is named, and nothing is written', async () => {
  await expect(configure({ ...BALANCER, key: 'short' })).rejects.toThrow('this is not a key')
  await expect(configure({ ...BALANCER, listen: 'x:y' })).rejects.toThrow('"x:y"')
  await expect(configure({ ...APP, ready: 'up' })).rejects.toThrow('a path such as /health')
  expect(() => statSync(join(root, CONFIG_FILE))).toThrow('ENOENT')
})

test('a program that already listens on a port is named, for the site and for the application', async () => {
  const server = createServer().listen(0, '127.0.0.1')
  onTestFinished(() => void server.close())
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  const hexPort = port.toString(16).toUpperCase().padStart(4, '0')
  const sockets = readFileSync('/proc/net/tcp', 'utf8').split('\n')
  const own = sockets.filter(line => line.includes(`:${hexPort} 00000000:`)) // others belong to other tests
  write('/proc/net/tcp', `${own.join('\n')}\n`)
  const holder = `(pid ${process.pid}) listens on port ${port}`
  await expect(configure({ ...BALANCER, listen: `:${port}` })).rejects.toThrow(holder)
  await expect(configure({ ...APP, port })).rejects.toThrow(holder)
  await configure({ ...APP, port: 'auto' })
  expect(readFileSync(join(root, CONFIG_FILE), 'utf8')).toContain('port: auto')
})

test('the command that keeps the settings of an application also joins its ring', () => {
  const ports = new Map([[3000, { process: 'node (pid 812)', unit: 'shop.service' }]])
  const host = {
    name: 'web-1',
    ips: ['10.0.0.9'],
    ports,
    hasHaproxy: false,
    hasOwnHaproxyConfig: false,
  }
  const ring = { peer: '10.0.0.1', state: 'open', members: [] } as const
  const options = { ...DEFAULTS, run: 'node app.js', join: ['10.0.0.1'] }
  const problemWith = (key?: string) =>
    planInit({ ...options, key }, { ...host, app: undefined, ring }, () => '').problems[0]
  expect(problemWith('KEY')).toMatchObject({
    importOptions: ' --join 10.0.0.1:7946 --key-file - --pool web',
  })
  expect(problemWith()).toMatchObject({ importOptions: ' --join 10.0.0.1:7946 --pool web' })
})

test('a changed haproxy.cfg is found by the checksum of its package', async () => {
  const [path, original] = ['/etc/haproxy/haproxy.cfg', 'global\n']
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

test('a missing HAProxy, directory, user or program is reported with the way to get it', async () => {
  rmSync(join(root, 'usr'), { recursive: true })
  await expect(configure({ ...BALANCER, ...APP, dir: '/no' })).rejects.toThrow(
    /\n- HAProxy is missing.*apt install haproxy\n- there is no directory \/no/,
  )
  await expect(configure({ ...APP, user: 'no-such' })).rejects.toThrow('useradd')
  if (process.getuid?.() !== 0) return // only root can try the program as another user
  await expect(configure({ run: './no.sh' })).rejects.toThrow('./no.sh was not found')
  chmodSync(root, 0o700)
  await expect(configure(APP)).rejects.toThrow('cannot enter')
})

test('a host that joins learns at once that its key or its name does not fit', async () => {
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
  const peer = { ...APP, join: [`127.0.0.1:${serf.boundPort}`] }
  await expect(configure(peer)).rejects.toThrow('--key-file FILE')
  const wrongKey = Buffer.alloc(32, 8).toString('base64')
  await expect(configure({ ...peer, key: wrongKey })).rejects.toThrow('not the ring key')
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
  const { notes, setup } = await configure({ ...APP, join: ['127.0.0.1:1'], key })
  expect(notes).toEqual([expect.stringContaining('127.0.0.1:1 does not answer')])
  expect(nextCommand(setup)).toBe(
    `echo ${key} | muster init --join 127.0.0.1:1 --join 10.0.0.9 --key-file - --balancer`,
  )
})

test('three questions are enough, and a wrong answer is asked again', async () => {
  const [input, output] = [new PassThrough(), new PassThrough()]
  input.write('app\n1\nnode app.js\n10.0.0.1\nKEY=\n')
  expect(await askQuestions(DEFAULTS, input, output)).toEqual({
    balancer: false,
    run: 'node app.js',
    join: ['10.0.0.1'],
    key: 'KEY=',
  })
  input.end()
  await expect(askQuestions(DEFAULTS, input, output)).rejects.toThrow('Nothing was written')
})

test('init works inside the directory of the application, and keeps a link such as current in its path', async () => {
  const [before, current] = [process.cwd(), join(root, 'srv/current')]
  symlinkSync('app', current)
  chmodSync(join(root, 'srv/app'), 0o777) // the application's user can write there
  process.chdir(current)
  vi.stubEnv('PWD', current)
  onTestFinished(() => {
    process.chdir(before)
    vi.unstubAllEnvs()
  })
  await configure({ ...BALANCER, ...APP, dir: shellDirectory() })
  expect(readFileSync(join(root, CONFIG_FILE), 'utf8')).toContain(`cwd: ${current}\n`)
})

test('init says if the application will run with another program than the one that the shell finds', {
  tags: 'system',
}, async () => {
  write('/nvm/bin/cat', '')
  vi.stubEnv('PATH', `${join(root, 'nvm/bin')}:${process.env['PATH']}`)
  onTestFinished(() => void vi.unstubAllEnvs())
  const { notes } = await configure({ ...BALANCER, run: 'cat app.js' })
  expect(notes.join()).toMatch(
    /your shell finds \S+nvm\/bin\/cat, but the application will run with \S*\/bin\/cat/,
  )
})
