import { execFileSync } from 'node:child_process'
import {
  mkdirSync,
  mkdtempSync,
  renameSync,
  rmSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { BROKEN_MS, until } from '../../../../test/harness/wait.ts'
import { VirtualClock } from '../../../../test/simulator/index.ts'
import { poolContext, providerConformance } from '../../../../test/support/provider-conformance.ts'
import { type Clock, formatAddress, Scope, systemClock } from '../../../base/tools/index.ts'
import type { PoolContext, Provider } from '../provider.ts'
import { HostAddresses } from '../drivers/host-addresses.ts'
import { startFileProvider } from './file-provider.ts'

function directoryIn(scope: Scope): string {
  const directory = mkdtempSync(join(tmpdir(), 'file-provider-'))
  scope.defer(() => rmSync(directory, { recursive: true }))
  return directory
}

function start(path: string, scope: Scope, more: Partial<PoolContext> = {}): Promise<Provider> {
  return startFileProvider(path, poolContext(more), scope)
}

function write(path: string, ...targets: string[]): void {
  writeFileSync(path, JSON.stringify([{ targets }]))
}

/** Returns the addresses that the provider lists, or the reason why it has no list. */
function textOf(provider: Provider): string {
  const listing = provider.list()
  return 'unknown' in listing ? listing.unknown : listing.servers.map(formatAddress).join()
}

providerConformance('file', async scope => {
  const path = join(directoryIn(scope), 'servers.json')
  const targets = new Map<string, string>()
  const provider = await start(path, scope)
  return {
    provider,
    async add(name) {
      const target = `10.0.0.${targets.size + 1}:80`
      write(path, ...targets.set(name, target).values())
      return target
    },
    async remove(name) {
      targets.delete(name)
      write(path, ...targets.values())
    },
    async fail() {
      truncateSync(path, 10)
      await until(() => 'unknown' in provider.list())
    },
    repair: async () => write(path, ...targets.values()),
  }
})

test('changes to a file are noticed when its directory is created later, it is renamed into place, or a symlink is swapped', async () => {
  await using scope = new Scope()
  const directory = join(directoryIn(scope), 'later')
  const at = (name: string) => join(directory, name)
  const provider = await start(at('servers.json'), scope)
  expect(textOf(provider)).toBe('it does not exist')
  mkdirSync(directory)
  for (const target of ['10.0.0.1:80', '10.0.0.2:80']) {
    write(at('new'), target)
    renameSync(at('new'), at('servers.json'))
    await until(() => textOf(provider) === target)
  }
  // Kubernetes updates a ConfigMap by replacing the symlink `..data`, while the file's own symlink
  // stays the same.
  rmSync(at('servers.json'))
  symlinkSync('..data/servers.json', at('servers.json'))
  for (const [version, target] of ['10.0.0.3:80', '10.0.0.4:80'].entries()) {
    mkdirSync(at(`..${version}`))
    write(at(`..${version}/servers.json`), target)
    symlinkSync(`..${version}`, at('..new'))
    renameSync(at('..new'), at('..data'))
    await until(() => textOf(provider) === target)
  }
})

test.each<[string, (path: string) => void, RegExp]>([
  ['has no targets', path => writeFileSync(path, '[]'), /^it has no targets$/],
  ['has only invalid targets', path => write(path, 'http://a'), /^"http:\/\/a" is not HOST:PORT/],
  ['is huge', path => writeFileSync(path, ' '.repeat(5e6)), /is larger than 4 MiB/],
  ['is YAML', path => writeFileSync(path, '- targets: [a]'), /is YAML, but Muster only reads JSON/],
  ['is Windows-1252', path => writeFileSync(path, '["é"]', 'latin1'), /save it as UTF-8/],
  ['is a directory', path => mkdirSync(path), /is not a regular file/],
  ['is a pipe', path => execFileSync('mkfifo', [path]), /is not a regular file/],
  ['is a symlink to itself', path => symlinkSync(path, path), /ELOOP/],
])('a file that %s is reported as a problem and yields no server list', async (_, make, problem) => {
  await using scope = new Scope()
  const path = join(directoryIn(scope), 'servers.json')
  make(path)
  const provider = await start(path, scope)
  await until(() => problem.test(textOf(provider)))
  expect(provider.list()).toHaveProperty('unknown')
})

test('a file is not read again until it changes (O51)', async () => {
  await using scope = new Scope()
  const path = join(directoryIn(scope), 'servers.json')
  write(path, '10.0.0.1:80')
  const pauses: number[] = []
  const after: Clock['after'] = (delayMs, callback) => {
    pauses.push(delayMs)
    return systemClock.after(delayMs < 10_000 ? delayMs : BROKEN_MS * 2, callback)
  }
  const provider = await start(path, scope, { clock: { ...systemClock, after } })
  await until(() => pauses.at(-1) === 60_000)
  write(path, '10.0.0.2:80')
  await until(() => textOf(provider) === '10.0.0.2:80')
})

test('each new version of a file is only used if root can trust the file', async () => {
  await using scope = new Scope()
  const path = join(directoryIn(scope), 'servers.json')
  write(path, '10.0.0.1:80')
  let distrust: string | undefined
  const provider = await start(path, scope, { findTrustProblem: () => distrust })
  await until(() => textOf(provider) === '10.0.0.1:80')
  distrust = 'user app can change it'
  write(path, '10.6.6.6:80')
  await until(() => textOf(provider) !== '10.0.0.1:80')
  expect(textOf(provider)).toBe(distrust)
})

test('a hostname is resolved, and if that fails it keeps its previous address or is reported', async () => {
  await using scope = new Scope()
  const path = join(directoryIn(scope), 'servers.json')
  write(path, 'localhost', 'old.invalid:80', 'new.invalid:80')
  const old = {
    pool: 'web',
    name: 'old.invalid:80',
    host: 'old.invalid',
    ip: '10.0.0.7',
    port: 80,
    weight: 1,
    state: 'ready',
    liveness: 'alive',
  } as const
  const provider = await start(path, scope, { lastServers: [old] })
  await until(() => textOf(provider) === '127.0.0.1:3000,10.0.0.7:80')
  expect(provider.list()).toMatchObject({
    servers: [{ name: 'localhost:3000' }, old],
    refused: [expect.stringMatching(/^"new.invalid" has no address/)],
  })
})

test("a hostname's server moves when its address changes, but not when DNS only reorders its addresses", async () => {
  const clock = new VirtualClock()
  let ips = ['fd00::1', '10.0.0.1', '10.0.0.2']
  const addresses = new HostAddresses(clock, [], async () => ips)
  const ipAfter = async (next: string[]) => {
    ips = next
    clock.advance(30_000)
    await addresses.trackNames(['app'])
    return addresses.get('app').ip
  }
  expect(await ipAfter(ips)).toBe('10.0.0.1')
  expect(await ipAfter(['10.0.0.2', '10.0.0.1'])).toBe('10.0.0.1')
  expect(await ipAfter(['10.0.0.3'])).toBe('10.0.0.3')
})
