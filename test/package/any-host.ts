/**
 * Tests a site on two rented servers that have only public IP addresses, while the hosts are
 * disconnected, rebooted, reinstalled and destroyed. any-host.sh creates their network.
 */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { createServer, type IncomingMessage } from 'node:http'
import { request } from 'node:https'
import { json, text } from 'node:stream/consumers'
import { setTimeout as pause } from 'node:timers/promises'
import { parse } from 'yaml'
import { Bind } from '../harness/bind.ts'
import { TINY_APP } from '../harness/programs.ts'
import { eventually } from '../harness/wait.ts'
import { Host } from '../booted/host.ts'
import { acceptOptionsIn } from '../support/accepting.ts'
import { commit, folderOf, forgetHostKey, muster, setUpLaptop } from '../booted/laptop.ts'
import { FILES, sh } from '../booted/shell.ts'

const OUTSIDE = '203.0.113.100'
const SHOP = 'shop.example.org'
const NOTES = 'notes.example.org'
/**
 * Long enough to see extra notifications: the first alert is sent after 10 s, and more a minute later.
 */
const QUIET_MS = 75_000

const [first, second, third] = [10, 11, 12].map(
  (number, index) => new Host(`host-${index + 1}`, number, { network: '203.0.113', disk: '4g' }),
) as [Host, Host, Host]
const say = (line: string) => console.log(`\n[${Math.round(performance.now() / 1_000)} s] ${line}`)
/** The messages that `notify` sent about alerts, and its messages about failovers. */
const [messages, toldMoves]: [string[], string[]] = [[], []]
const chat = createServer(
  (message, response) => void noteMessage(message).then(() => response.end()),
).listen(8080, OUTSIDE)
await using bind = await Bind.start(
  OUTSIDE,
  53,
  ['shop', 'blog', 'wiki', 'notes'].map(name => `${name} A ${first.ip}`),
)
Object.assign(process.env, { DNS_KEY: bind.key, CHAT_URL: `http://${OUTSIDE}:8080/` })
await setUpLaptop()
const parts =
  process.argv.length > 2 ? process.argv.slice(2) : ['cuts', 'failover', 'replace', 'restore']
try {
  if (parts.includes('cuts')) await cuts()
  const hasSite = parts.includes('failover') || parts.includes('replace')
  if (hasSite) await firstDeploy()
  if (parts.includes('failover')) await failover()
  if (parts.includes('replace')) await replace()
  if (hasSite) for (const host of [first, second]) await destroy(host)
  if (parts.includes('restore')) await restore()
  console.log('muster: any one host may die')
} catch (failure) {
  mkdirSync('test-logs', { recursive: true })
  for (const host of [first, second, third])
    writeFileSync(
      `test-logs/any-host-${host.name}.log`,
      await host.sh('journalctl -o short-precise').catch(String),
    )
  if (process.env['KEEP']) await pause(3_600_000, console.error(failure))
  throw failure
} finally {
  chat.close()
  for (const host of [first, second, third]) await host.cutPower()
}

async function noteMessage(message: IncomingMessage): Promise<void> {
  const { text: line } = (await json(message)) as { text: string }
  console.log(`notify: ${line}`)
  ;(line.includes(' now go to ') ? toldMoves : messages).push(line)
}

/** Tests the network faults in which a failover can do harm, or the hosts can't see the outage. */
async function cuts(): Promise<void> {
  await firstDeploy()
  await cutBesideData()
  await closeBackup()
  await blockTunnel()
  // Discard the hosts, because after three network faults their servers count as flapping.
  for (const host of [first, second]) await destroy(host)
}

async function cutBesideData(): Promise<void> {
  const [active, backup] = await hostsByRole()
  await write('notes', { data: true, scale: undefined, hosts: [active.ip] }, {})
  await type('notes', 'deploy')
  say(`the path is cut, and ${active.name} has the data of notes`)
  const cut = async () => {
    await isolate('on')
    await eventually(
      () => activeIp(),
      ip => ip === backup.ip,
    )
    await pause(20_000)
  }
  assert.deepEqual(await watch(cut, NOTES), [active.ip])
  assert.match(await type('notes', 'status'), /status: degraded[^]*200 OK/)

  say(`${backup.name} has the visitors of shop, and is lost during the cut`)
  await sh(`ip link set ${backup.name} nomaster`)
  assert.match(
    await type('shop', 'status'),
    new RegExp(`status: outage[^]*muster move-address ${active.name}`),
  )
  assert.match(await type('shop', `move-address ${active.name}`), /the hook sent the clients/)
  assert.equal(await activeIp(), active.ip)
  await watch(async () => {
    await sh(`ip link set ${backup.name} master site`)
    await isolate('off')
    await untilWell()
  }, NOTES)
}

async function closeBackup(): Promise<void> {
  const [active, backup] = await hostsByRole()
  say(`the provider's firewall closes the ports of ${backup.name}`)
  await setFirewall(backup, `ip daddr ${backup.ip} tcp dport { 80, 443 } drop`)
  const closed = `cannot connect to ${backup.ip}, port 80 and 443`
  assert((await type('shop', 'deploy')).includes(closed))
  assert((await type('shop', 'doctor', 1)).includes(closed))
  await eventually(
    () => messages.join(),
    all => all.includes(`cannot connect to ${backup.name}`),
  )
  await sh(`ip link set ${active.name} nomaster; sleep 10; ip link set ${active.name} master site`)
  assert.deepEqual(await watch(() => pause(15_000)), [active.ip])
  await setFirewall(backup, undefined)
  await untilWell()
}

async function blockTunnel(): Promise<void> {
  say("the tunnel's port is blocked in one direction")
  const blockedAtMs = performance.now()
  await setFirewall(second, 'udp dport 51820 drop')
  await eventually(
    () => messages.join(),
    all => all.includes("the tunnel's UDP port"),
  )
  console.log(`that is told after ${Math.round(performance.now() - blockedAtMs)} ms`)
  assert.match(
    await type('notes', 'status'),
    /Allow UDP traffic on port 51820 in both directions[^]*200 OK/,
  )
}

/** Waits until the status is ok, and `notify` has reported every alert as resolved. */
async function untilWell(): Promise<void> {
  const isResolved = (host: Host) => host.sh(`! grep -qs severity /var/lib/muster/notified.json`)
  await eventually(
    () => muster('notes', 'status'),
    ({ output }) => output.includes('status: ok'),
    3_000,
  )
  await eventually(() => Promise.all([first, second].map(isResolved)), Boolean, 1_000)
  messages.length = 0
}

/**
 * Simulates the hosting provider's firewall in front of a host. Pass `undefined` to remove the rule.
 */
async function setFirewall({ name }: Host, rule: string | undefined): Promise<void> {
  const table = `add table inet cloud; add chain inet cloud in { type filter hook input priority 0; }; add rule inet cloud in ${rule}`
  await sh(`ip netns exec ${name} nft '${rule === undefined ? 'delete table inet cloud' : table}'`)
}

async function failover(): Promise<void> {
  await lookFromOutside()
  for (const _ of [first, second]) await cutActiveHost()
  await cutPath()
  for (const _ of [first, second]) await rebootActiveHost()
}

async function replace(): Promise<void> {
  await losePackets()
  await reinstall()
  await loseOnlyBalancer()
}

/**
 * Writes the README's `muster.yaml`, plus a failover hook and `notify`. The application is written in
 * Perl, because the hosts can't reach an npm registry.
 */
async function writeShop(more: object = {}): Promise<void> {
  await write(
    'shop',
    {},
    {
      packages: ['bind9-dnsutils', 'curl'],
      balancer: {
        failover: { hook: 'deploy/rfc2136.sh', env: { DNS_SERVER: OUTSIDE, DNS_KEY: '${DNS_KEY}' } },
      },
      notify: 'curl -fsS -m 5 -H content-type:application/json -d @- "${CHAT_URL}"',
      ...more,
    },
  )
}

async function write(name: string, web: object, more: object): Promise<void> {
  const folder = folderOf(name)
  await sh(
    `git init -q ${folder}; mkdir -p ${folder}/deploy; cp ${TINY_APP} ${folder}; cp examples/failover/rfc2136.sh ${folder}/deploy`,
  )
  const service = {
    command: 'perl tiny-app.pl web',
    domains: [`${name}.example.org`],
    scale: { min: 2, max: 8 },
    env: { NAME: name, WORKERS: '4' },
  }
  const file = {
    name,
    hosts: [first.ip, second.ip],
    services: { web: { ...service, ...web } },
    ...more,
  }
  writeFileSync(`${folder}/muster.yaml`, JSON.stringify(file))
  await commit(name, '1').catch(() => undefined) // fails if nothing has changed
}

async function firstDeploy(): Promise<void> {
  await Promise.all([first.setUp(), second.setUp()])
  await writeShop()
  say('a blocked port of the tunnel, and a wrong token, stop the deploy')
  await setFirewall(second, 'udp dport 51820 drop')
  assert.match(await type('shop', 'deploy', 1), /Open UDP port 51820/)
  await setFirewall(second, undefined)
  process.env['DNS_KEY'] = 'hmac-sha256:muster d3Jvbmc='
  assert.match(await type('shop', 'deploy', 1), /balancer.failover.hook failed its check/)
  process.env['DNS_KEY'] = bind.key
  const output = await type('shop', 'deploy')
  assert.match(output, /when this deploy is complete, balancer.failover.hook/)
  assert.doesNotMatch(output, /dies/)
  await write('blog', {}, {})
  await write('wiki', { basic_auth: { ada: 'hunter2' } }, {})
  for (const name of ['blog', 'wiki']) await type(name, 'deploy')
  await type('shop', 'status')
  await type('shop', 'doctor')
}

async function lookFromOutside(): Promise<void> {
  say('a capture between the hosts, and their open ports')
  const captured = await capture(async () => {
    for (let round = 0; round < 20; round++) assert.match(await visit(SHOP, await activeIp()), /^200/)
  })
  assert.doesNotMatch(captured, /hunter2|GET \//)
  for (const { ip } of [first, second]) {
    const open = (await sh(`nmap -n -Pn -p- --min-rate 20000 --max-retries 1 ${ip}`)).match(
      /^\d+(?=\/tcp +open)/gm,
    )
    assert.deepEqual(open, ['22', '80', '443'])
  }
  const udp = await first.sh('ss -Hlun')
  console.log(udp)
  assert.deepEqual([...new Set(udp.match(/(?<=(0\.0\.0\.0|\*|\[::\]|203\S+):)\d+/g))], ['51820'])
}

/** Returns all the traffic that passes between the two hosts while `act` runs. */
async function capture(act: () => Promise<void>): Promise<string> {
  const tcpdump = spawn('tcpdump', [
    '-nAl',
    '--immediate-mode',
    '-i',
    first.name,
    `host ${first.ip} and host ${second.ip}`,
  ])
  const packets = text(tcpdump.stdout)
  await once(tcpdump.stderr, 'data')
  await act().finally(() => tcpdump.kill())
  assert.match(await packets, /51820: UDP/)
  return await packets
}

async function cutActiveHost(): Promise<void> {
  const [active, other] = await hostsByRole()
  say(`${active.name} is cut off`)
  messages.length = toldMoves.length = 0
  const cutAtMs = performance.now()
  await sh(`ip link set ${active.name} nomaster`)
  await eventually(activeIp, ip => ip === other.ip, 50)
  const movedMs = Math.round(performance.now() - cutAtMs)
  await eventually(
    () => visit(SHOP, other.ip),
    body => body.startsWith('200'),
    50,
  )
  console.log(
    `DNS has moved after ${movedMs} ms, and a new request succeeds after ${Math.round(performance.now() - cutAtMs)} ms`,
  )
  await eventually(() => messages.length, Boolean)
  console.log(`its loss is told after ${Math.round(performance.now() - cutAtMs)} ms`)
  assert.match(toldMoves.join(), new RegExp(`now go to ${other.name}`))
  await pause(QUIET_MS)
  assert.equal(messages.length, 1, 'not ONE alert')
  const moves = await watch(async () => {
    await sh(`ip link set ${active.name} master site`)
    await eventually(
      () => messages.length,
      count => count > 1,
    )
    await pause(QUIET_MS)
  })
  assert.deepEqual(moves, [other.ip])
  assert.equal(messages.length, 2, 'not ONE message about the end')
  assert.match(messages[1] ?? '', /Resolved/)
}

function isolate(state: 'on' | 'off') {
  return sh(
    [first, second].map(({ name }) => `bridge link set dev ${name} isolated ${state}`).join('\n'),
  )
}

async function cutPath(): Promise<void> {
  say('only the path between the hosts is cut')
  const moves = await watch(async () => {
    await isolate('on')
    await pause(45_000)
    await isolate('off')
    await pause(25_000)
  })
  assert(moves.length <= 2, 'the visitors have moved BACK and forth')
}

async function rebootActiveHost(): Promise<void> {
  const [active] = await hostsByRole()
  say(`${active.name} reboots`)
  await watch(async () => {
    await active.powerOff()
    await active.boot()
    await eventually(
      () => active.sh('muster status'),
      status => /standby +ready/.test(status) && !status.includes('starting'),
    )
    await pause(5_000)
  })
}

/**
 * Sends requests on new connections while `act` runs, and fails if any is lost. Like a real client, it
 * caches each IP address for the DNS TTL.
 * @returns the IP addresses that the domain resolved to, in order
 */
async function watch(act: () => Promise<void>, name = SHOP): Promise<string[]> {
  const ended = new AbortController()
  const acting = act().finally(() => ended.abort())
  const [moves, lost]: [string[], string[]] = [[], []]
  let count = 0
  let cached = { ip: '', untilMs: 0 }
  for (; !ended.signal.aborted; await pause(100), count++) {
    const ip = await activeIp(name)
    if (ip !== moves.at(-1)) moves.push(ip)
    // Assume the worst case: the client's resolver looked the domain up just before the record changed.
    if (ip === cached.ip || performance.now() > cached.untilMs)
      cached = { ip, untilMs: performance.now() + 60_000 }
    const response = await visit(name, cached.ip).catch(String)
    if (!response.startsWith('200'))
      lost.push(`${new Date().toISOString()} ${cached.ip}: ${response.slice(0, 80)}`)
  }
  await acting
  console.log(`${count} requests, ${lost.length} lost; DNS had ${moves.join(', ')}`)
  assert.deepEqual(lost, [], 'requests were LOST')
  return moves
}

async function losePackets(): Promise<void> {
  say('the path drops large packets, and the tunnel loses its interface')
  await sh(`ip link set ${first.name} mtu 1400; ip link set ${second.name} mtu 1400`)
  await first.sh('ip link del muster')
  await eventually(
    () => first.sh(`curl -sS -m 3 -H 'large: ${'x'.repeat(5_000)}' http://10.213.213.2/`),
    Boolean,
  )
  await sh(`ip link set ${first.name} mtu 1500; ip link set ${second.name} mtu 1500`)
  await eventually(() => first.sh('muster doctor'), Boolean)
}

async function reinstall(): Promise<void> {
  say(`${second.name} is reinstalled, and one command brings all three applications back`)
  await destroy(second)
  await second.setUp()
  await second.sh('hostname fresh')
  assert.match(await type('shop', 'deploy'), /joined the cluster as host-2, a load balancer/)
  await expectSites(second, { shop: 200, blog: 200, wiki: 401 })
  await eventually(() => second.sh('pgrep -u muster-blog perl && pgrep -u muster-wiki perl'), Boolean)
  await eventually(() => first.sh('muster doctor'), Boolean)
}

async function loseOnlyBalancer(): Promise<void> {
  say(`${second.name} becomes a plain host, when no application names it any more`)
  const balancers = [first.ip]
  await write('blog', {}, { balancers })
  await write('wiki', { basic_auth: { ada: 'hunter2' } }, { balancers })
  await writeShop({ balancers })
  assert.match(await type('blog', 'deploy'), /remains a load balancer for shop and wiki/)
  await type('wiki', 'deploy')
  const output = await type('shop', 'deploy')
  assert.match(output, /is no longer a load balancer/)
  assert.match(output, /if 203.0.113.10 dies, shop.example.org is down/)
  await eventually(
    () => second.sh('! pgrep haproxy && ! ls /var/lib/muster/certificates'),
    () => true,
  )
  // From now on, the host that is no longer a load balancer gets releases without the load balancer's
  // secrets.
  for (const name of ['blog', 'wiki', 'shop']) await commit(name, '2').then(() => type(name, 'deploy'))
  assert.match(await type('shop', 'doctor'), /if 203.0.113.10 dies/)

  say(`${first.name}, the only balancer, is lost for good`)
  messages.length = 0
  await first.cutPower()
  await eventually(
    () => messages.join(),
    all => all.includes('No load balancer is reachable'),
  )
  await writeShop({ hosts: [second.ip] })
  const afterLoss = await type('shop', 'deploy')
  await expectSites(second, { shop: 200 })
  assert.equal(await activeIp(), second.ip)
  await write('blog', {}, { hosts: [second.ip] })
  await write('wiki', { basic_auth: { ada: 'hunter2' } }, { hosts: [second.ip] })
  for (const name of ['blog', 'wiki']) {
    assert.match(afterLoss, new RegExp(`none of these load balancers has the routes of ${name}`))
    assert.doesNotMatch(await visit(`${name}.example.org`, second.ip).catch(String), /^200/)
    await second.sh(`pgrep -u muster-${name} perl`)
    await type(name, 'deploy')
  }
  await expectSites(second, { shop: 200, blog: 200, wiki: 401 })
  await eventually(() => second.sh('muster doctor'), Boolean)
}

/** Deploys the PostgreSQL example, and restores its data on a new host. */
async function restore(): Promise<void> {
  say('an application with PostgreSQL and a backup')
  await sh(`sh test/package/deploy/make-image.sh postgresql >${FILES}/postgres.tar`)
  const setUp = async (host: Host) => {
    await host.setUp()
    // Import the image, because no registry is reachable. Docker's data goes on a tmpfs, because its
    // overlay file system can't be stacked on the machine's own overlay.
    await host.sh(`mkdir /var/lib/docker; mount -t tmpfs tmpfs /var/lib/docker; apt-get install -qq -y --no-install-recommends docker.io
      docker import ${readFileSync('test/package/deploy/postgres.options', 'utf8').trim()} /mnt/postgres.tar postgres:17`)
  }
  await Promise.all([first, second].map(setUp))
  process.env['SHOP_DB_PASSWORD'] = 'secret'
  const example = parse(readFileSync('examples/postgres/muster.yaml', 'utf8'))
  const writeExample = async (host: Host) => {
    const { web, db } = example.services
    const tiny = {
      command: 'perl tiny-app.pl web',
      build: undefined,
      domains: ['http://shop.example.org'],
    }
    // A second container on the database's host reaches the database by its service name.
    const client = {
      image: db.image,
      hosts: [host.ip],
      command: 'sleep infinity',
      env: { PGUSER: 'postgres', PGPASSWORD: 'secret' },
    }
    const services = { web: { ...web, ...tiny }, db: { ...db, hosts: [host.ip] }, client }
    await write('shop', {}, { hosts: [first.ip, host.ip], packages: ['postgresql-client'], services })
  }
  await writeExample(second)
  assert.match(await type('shop', 'deploy'), /if 203.0.113.11 dies, .*db of shop is down/)
  const query = (sql: string) =>
    type('shop', [
      'run',
      '--host',
      first.ip,
      'web',
      '--',
      'sh',
      '-c',
      'psql "$DATABASE_URL" -Atc "$0"',
      sql,
    ])
  const captured = await capture(async () => {
    await query("create table orders as select 'a red bicycle' as item")
  })
  assert.doesNotMatch(captured, /bicycle|orders/)
  assert.match(
    await type('shop', ['run', 'client', '--', 'psql', '-h', 'db', '-c', 'table orders']),
    /a red bicycle/,
  )
  await type('shop', 'backup')

  say('a second application has a PostgreSQL on the same host')
  const client = {
    image: 'postgres:17',
    hosts: [first.ip],
    command: 'sleep infinity',
    env: {
      PGHOST: '${DB_SERVICE_HOST}',
      PGPORT: '${DB_SERVICE_PORT}',
      PGUSER: 'postgres',
      PGPASSWORD: 'secret',
    },
  }
  await write('blog', {}, { services: { db: example.services.db, client } })
  await type('blog', 'deploy')
  assert.match(
    await type('blog', ['run', 'client', '--', 'psql', '-c', 'table orders'], 1),
    /"orders" does not exist/,
  )

  say("the database's host is destroyed, and DNS leads there")
  await setDns(second)
  await destroy(second)
  await setUp(third)
  await writeExample(third)
  assert.match(
    await type('shop', 'deploy', 1),
    /the volume data on 203.0.113.11 contains the data of db.*on 203.0.113.12[^]*--accept /,
  )
  await type('shop', 'force-leave host-2 --prune')
  assert.match(
    await type('shop', `restore --from ${second.ip} --yes`),
    /does not work from your machine.*must resolve to 203.0.113.10/,
  )
  assert.match(await query('table orders'), /a red bicycle/)
  await setDns(first)
  await type('shop', ['deploy', ...acceptOptionsIn(await type('shop', 'deploy', 1))])
  assert.match(await query('table orders'), /a red bicycle/)
  const alerts = await type('shop', 'doctor', 1)
  assert.match(alerts, /muster restore blog --from 203.0.113.11[^]*200 OK/)
  assert.doesNotMatch(alerts, /different values|critical/)
}

async function setDns({ ip }: Host): Promise<void> {
  await sh(`nsupdate <<END
server ${OUTSIDE}
key ${bind.key}
update delete ${SHOP} A
update add ${SHOP} 30 A ${ip}
send
END`)
}

async function destroy(host: Host): Promise<void> {
  await host.destroy()
  await forgetHostKey(host.ip)
}

/** Runs a `muster` command on the client machine, checks its exit status, and returns its output. */
async function type(application: string, command: string | string[], wanted = 0): Promise<string> {
  const args = typeof command === 'string' ? command.split(' ') : command
  say(`${application}$ muster ${args.join(' ')}`)
  const { status, output } = await muster(application, ...args)
  console.log(output)
  assert.equal(Math.sign(status), wanted, 'another EXIT status')
  return output
}

async function expectSites({ ip }: Host, statuses: Record<string, number>): Promise<void> {
  for (const [name, status] of Object.entries(statuses))
    await eventually(
      () => visit(`${name}.example.org`, ip),
      body => body.startsWith(`${status} `),
    )
}

async function activeIp(name = SHOP): Promise<string> {
  return (await bind.resolver.resolve4(name)).join()
}

async function hostsByRole(): Promise<[active: Host, other: Host]> {
  return (await activeIp()) === first.ip ? [first, second] : [second, first]
}

/** Sends an HTTPS request, and returns the response's status code followed by its body. */
function visit(name: string, ip: string): Promise<string> {
  const options = {
    host: ip,
    servername: name,
    headers: { host: name, cookie: 'session=hunter2' },
    agent: false,
  }
  return new Promise((resolve, reject) => {
    request({ ...options, signal: AbortSignal.timeout(15_000) }, response =>
      resolve(text(response).then(body => `${response.statusCode} ${body}`)),
    )
      .on('error', reject)
      .end()
  })
}
