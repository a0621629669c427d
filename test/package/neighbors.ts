/**
 * Tests on booted hosts that applications can't reach each other, and that secrets leave with their
 * application or host. neighbors.sh creates the networks.
 */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { Host } from '../booted/host.ts'
import { commit, folderOf, installMuster, muster, setUpLaptop } from '../booted/laptop.ts'
import { FILES, sh } from '../booted/shell.ts'
import { Build } from '../formats/generate/builds.ts'
import { eventually } from '../harness/wait.ts'
import { ACCEPT, runAccepting } from '../support/accepting.ts'
import { checkEveryConnection, packBusyboxImage } from '../support/neighbors.ts'

const BUSYBOX = '/usr/local/bin/busybox'
const SERVE = `${BUSYBOX} httpd -f -p $PORT`
const scenarios = {
  private: () => tryConnectionsAndRemove('10.0.0', 11),
  tunnel: () => tryConnectionsAndRemove('203.0.113', 21),
  upgrade,
}
const wanted = process.argv.slice(2)
const say = (line: string) => console.log(`[${Math.round(performance.now() / 1_000)} s] ${line}`)
let versions = 0

await setUpLaptop()
await sh(`cp /bin/busybox ${FILES}`)
packBusyboxImage(`${FILES}/busybox.tar`)
for (const [name, scenario] of Object.entries(scenarios)) {
  if (wanted.length > 0 && !wanted.includes(name)) continue
  say(`--- ${name}`)
  await sh(`rm -rf ${['shop', 'blog', 'vault'].map(folderOf).join(' ')}`)
  await scenario()
}
console.log('muster: neighbours stay apart, and secrets leave')

async function tryConnectionsAndRemove(network: string, number: number): Promise<void> {
  await using stack = new AsyncDisposableStack()
  const hosts = await Promise.all([0, 1].map(index => boot(stack, network, number + index)))
  const [first, second] = hosts as [Host, Host]
  const hush = { DSN: 'hush-dsn', FILE: 'hush-file', CHAT: 'hush-chat' }
  for (const [name, value] of Object.entries(hush)) process.env[`VAULT_${name}`] = value
  const env = { DSN: '${VAULT_DSN}' }
  const vault = {
    web: {
      build: 'echo "$DSN" >baked',
      command: SERVE,
      port: 'auto',
      data: true,
      hosts: first.ip,
      env,
    },
    box: { image: 'busybox', command: 'sleep 3600', env, secrets: { key: '${VAULT_FILE}' } },
    jobs: { command: 'sleep 3600', env },
  }
  const more = { notify: 'true "${VAULT_CHAT}"' }
  await deploy('vault', hosts, vault, more)
  const addresses: string[] = (await type('vault', 'members')).match(/[\d.]+(?=:7946)/g) ?? []
  assert.equal(addresses.includes(first.ip), network === '10.0.0')
  await checkEveryConnection({
    hosts: hosts.map(({ ip }, index) => ({ destination: `root@${ip}`, ip: addresses[index] ?? '' })),
    ports: { site: 80, gossip: 7946 },
    publicIp: first.ip,
    busybox: BUSYBOX,
    sh: (index, script) => (hosts[index] as Host).sh(script),
    deploy: (name, services) => deploy(name, hosts, services),
    muster: async (name, ...args) => (await muster(name, ...args)).output,
  })

  const search = (host: Host, text: string) =>
    sh(
      `grep -rlsaF -D skip -e '${text}' ${host.disk} ${host.root}/run ${host.root}/var/lib/docker || :`,
    )
  for (const host of hosts) assert.notEqual(await search(host, 'hush-'), '')
  for (const name of ['shop', 'blog']) await type(name, 'deploy', '--remove', ACCEPT)
  const key = /\S{43}=/.exec(await type('vault', 'keys', '--list'))?.[0] ?? ''
  await type('vault', 'backup')
  await assert.rejects(deploy('vault', [first], vault, more), /only second copy/)
  say(await deploy('vault', [first], vault, { ...more, backup: { exclude: ['DATA_DIR'] } }))
  assert.equal(await search(second, 'hush-'), '')
  assert.equal(await search(second, key), '')
  assert.equal(await second.sh('ctr -n moby containers list -q'), '')
  assert.doesNotMatch(await type('vault', 'keys', '--list'), new RegExp(RegExp.escape(key)))
  await type('vault', 'status')
  await second.powerOff()
  await second.boot()
  assert.equal((await second.run('systemctl is-active muster; pgrep -x haproxy')).output, 'inactive')
  say('the removed host can be added again')
  await deploy('vault', hosts, vault, more)

  say(await type('vault', 'deploy', '--remove'))
  for (const host of hosts) assert.equal(await search(host, 'hush-'), '')
}

/** An application from format 3 keeps its access through an upgrade, until its own deploy. */
async function upgrade(): Promise<void> {
  await using stack = new AsyncDisposableStack()
  const hosts = [await boot(stack, '10.0.0', 31)]
  const [host] = hosts as [Host]
  await host.sh('mkdir -m 755 /srv/photos')
  const cache = { command: SERVE, port: 6379 }
  const blog = {
    jobs: { command: 'sleep 3600' },
    box: { image: 'busybox', command: 'httpd -f', port: 80, domains: '*', ready: { tcp: true } },
  }
  const probe = async () => {
    const connect = `nc -w 5 ${host.ip} 6379 -e true`
    const commands = [
      ['jobs', `${BUSYBOX} ${connect}`],
      ['box', connect],
      ['jobs', 'ls /srv/photos'],
    ]
    const ends = []
    for (const [service = '', script = ''] of commands)
      ends.push((await muster('blog', 'run', service, '--', 'sh', '-c', script)).status === 0)
    return ends.join()
  }
  await installMuster(new Build(3).directory)
  await deploy('shop', hosts, { cache })
  await deploy('blog', hosts, blog)
  await installMuster(process.cwd())
  await deploy('shop', hosts, { cache })
  await host.sh('muster restart blog_jobs')
  assert.equal(await probe(), 'true,true,true')

  const { status, output } = await muster('blog', 'deploy')
  say(output)
  assert.equal(status, 2)
  assert.match(output, /ports of shop, such as those of cache\..*shared_with: \[blog\]/)
  await deploy('blog', hosts, blog)
  assert.equal(await probe(), 'false,false,false')
  const pid = await host.sh('pgrep -u muster-shop')
  await deploy('shop', hosts, { cache: { ...cache, shared_with: ['blog'] } }, {}, false)
  await eventually(probe, result => result === 'true,true,false')
  assert.equal(await host.sh('pgrep -u muster-shop'), pid)
}

async function boot(stack: AsyncDisposableStack, network: string, number: number): Promise<Host> {
  const host = new Host(`host-${number}`, number, {
    network,
    disk: '3g',
    variables: 'BOOT_PLAIN=/var/lib/docker',
  })
  stack.defer(() => host.destroy())
  await host.setUp()
  await host.sh(`apt-get install -qq -y --no-install-recommends docker.io procps
    cp /mnt/busybox ${BUSYBOX}; docker import /mnt/busybox.tar busybox`)
  return host
}

async function deploy(
  name: string,
  hosts: readonly Host[],
  services: object,
  more = {},
  commits = true,
): Promise<string> {
  await sh(`git init -q ${folderOf(name)}`)
  const file = { name, hosts: hosts.map(({ ip }) => `root@${ip}`), services, ...more }
  writeFileSync(`${folderOf(name)}/muster.yaml`, JSON.stringify(file))
  if (commits) await commit(name, `v${++versions}`)
  return await type(name, 'deploy', '--canary-time=0', ACCEPT)
}

async function type(name: string, ...args: string[]): Promise<string> {
  const { status, output } = await runAccepting(args, words => muster(name, ...words))
  assert.equal(status, 0, `muster ${args.join(' ')}:\n${output}`)
  return output
}
