import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { afterEach, expect, onTestFinished, test, vi } from 'vitest'
import { programPath } from '../../../test/harness/programs.ts'
import { until } from '../../../test/harness/wait.ts'
import { temporaryDirectory } from '../../../test/support/drivers/site.ts'
import { endAll, endings, freshPort } from '../../../test/support/index.ts'
import { Session } from './session.ts'
import { Connection } from './ssh.ts'

afterEach(endAll)

const HOSTS = Array.from({ length: 25 }, (_, index) => `web${index + 1}`)
const DROPPED = 'kex_exchange_identification: Connection closed by remote host'
const JUMP_CLOSED = 'Connection closed by UNKNOWN port 65535'

function installSsh(directory: string, script: string): void {
  writeFileSync(`${directory}/ssh`, `#!/bin/sh\n${script}\n`, { mode: 0o755 })
  vi.stubEnv('PATH', `${directory}:${process.env['PATH']}`)
  onTestFinished(() => void vi.unstubAllEnvs())
}

/** Installs an `ssh` whose first logins at web1 fail. Returns a function that counts web1's logins. */
function failLogins(count: number, stderr: string): () => number {
  const directory = temporaryDirectory()
  writeFileSync(`${directory}/stderr`, stderr)
  installSsh(
    directory,
    `[ "$1" = -M ] || exec echo 0
    case $* in *web1) ;; *) exit 0 ;; esac
    echo >>${directory}/logins
    [ $(wc -c <${directory}/logins) -le ${count} ] || exit 0
    cat ${directory}/stderr >&2
    exit 255`,
  )
  return () => readFileSync(`${directory}/logins`).length
}

test.each([
  `${DROPPED}\r\n${JUMP_CLOSED}`,
  'kex_exchange_identification: read: Connection reset by peer',
  'Connection reset by 192.0.2.1 port 22',
  JUMP_CLOSED,
])('a login that a busy server drops with %j is tried again (C4)', async stderr => {
  failLogins(1, stderr)
  using session = new Session()
  expect((await session.connectAll(['web1'])).get('web1')).toBeInstanceOf(Connection)
})

test('a command that needs only one host also repeats a dropped login (C4)', async () => {
  failLogins(1, JUMP_CLOSED)
  using session = new Session()
  expect(await session.connectAny(['web1'], () => undefined)).toBeInstanceOf(Connection)
})

test.each([
  ['me@web1: Permission denied (publickey).', ['web1', 'web2'], 1],
  ['Connection timed out during banner exchange', ['web1', 'web2'], 1],
  [JUMP_CLOSED, ['web1', 'web2'], 4],
  [JUMP_CLOSED, ['web1'], 2], // the bastion host may be refusing the key
])('the error %j with the hosts %j is reported after %i logins', async (stderr, hosts, count) => {
  const countLogins = failLogins(100, stderr)
  using session = new Session()
  expect(String((await session.connectAll(hosts)).get('web1'))).toContain(stderr)
  expect(countLogins()).toBe(count)
})

/** Starts an sshd with the default `MaxStartups`, and returns its port and its log. */
async function startSshd(directory: string): Promise<{ port: number; readLog: () => string }> {
  const port = freshPort()
  const settings = [
    `ListenAddress 127.0.0.1:${port}`,
    `HostKey ${directory}/key`,
    `AuthorizedKeysFile ${directory}/key.pub`,
    'StrictModes no',
    'PidFile none',
    `SetEnv HOME=${directory}`,
  ].flatMap(setting => ['-o', setting])
  const ownRun = 'mount -t tmpfs tmpfs /run && mkdir /run/sshd && exec "$@"'
  const command = [programPath('sshd'), '-De', '-f', '/dev/null', ...settings]
  const sshd = spawn('unshare', ['-m', 'sh', '-c', ownRun, 'sh', ...command])
  const exited = once(sshd, 'exit')
  endings.push(async () => sshd.kill() && (await exited))
  let log = ''
  sshd.stderr.on('data', chunk => (log += chunk))
  await until(() => log.includes('listening'))
  return { port, readLog: () => log }
}

/** Starts a relay that delays the data in each direction, and returns its port. */
async function startDelay(targetPort: number, delayMs: number): Promise<number> {
  const sockets: Socket[] = []
  const carry = (from: Socket, to: Socket) => {
    sockets.push(from)
    from.on('data', chunk => setTimeout(() => to.write(chunk), delayMs))
    from.on('close', () => setTimeout(() => to.end(), delayMs))
    from.on('error', () => undefined) // `close` follows
  }
  const relay = createServer(client => {
    const server = connect(targetPort, '127.0.0.1')
    carry(client, server)
    carry(server, client)
  }).listen(0, '127.0.0.1')
  endings.push(async () => {
    relay.close()
    for (const socket of sockets) socket.destroy()
  })
  await once(relay, 'listening')
  return (relay.address() as AddressInfo).port
}

test('25 hosts are reached through a distant bastion host, which drops no login (C4)', {
  tags: 'system',
}, async () => {
  const directory = temporaryDirectory()
  execFileSync('ssh-keygen', ['-q', '-t', 'ed25519', '-N', '', '-f', `${directory}/key`])
  const bastion = await startSshd(directory)
  const host = await startSshd(directory)
  writeFileSync(
    `${directory}/config`,
    `Host bastion
      Port ${await startDelay(bastion.port, 25)}
    Host web*
      Port ${host.port}
      ProxyJump bastion
    Host *
      HostName 127.0.0.1
      IdentityFile ${directory}/key
      IdentitiesOnly yes
      StrictHostKeyChecking no
      UserKnownHostsFile /dev/null\n`,
  )
  installSsh(directory, `exec ${programPath('ssh')} -F ${directory}/config "$@"`)
  using session = new Session(120)

  const connections = await session.connectAll(HOSTS)

  expect([...connections.values()].filter(result => result instanceof Error).map(String)).toEqual([])
  expect(bastion.readLog().match(/Accepted publickey/g)).toHaveLength(25)
  expect(bastion.readLog()).not.toContain('MaxStartups')
})
