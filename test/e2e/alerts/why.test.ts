/**
 * Injects faults into real components, and checks that the first line of `muster why` reports each
 * fault.
 */
import { execFile } from 'node:child_process'
import { mkdirSync, renameSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { apiRequest, type WhyReport, buildWhyLines } from '../../../src/cluster/api/index.ts'
import { HOST_CONDITION_REASON } from '../../../src/operator/diagnostics/alerts/host-conditions.ts'
import { isFault } from '../../../src/base/tools/index.ts'
import { Machines } from '../../harness/machines.ts'
import { MUSTER, programPath } from '../../harness/programs.ts'
import { serf } from '../../harness/members.ts'
import {
  ask,
  poolOf,
  CLUSTER_KEY,
  LONG_TIMEOUT_CHECK,
  siteTemplate,
  Tier,
  type TierAgent,
  untilReady,
} from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

const LOCAL = { profile: 'local' }

interface Outcome {
  /** The first line of the output. */
  readonly first: string
  readonly text: string
  readonly exit: number
}

function muster(agent: TierAgent, ...args: string[]): Promise<Outcome> {
  const argv = [MUSTER, ...args, '--socket', join(agent.directory, 'a.sock')]
  return new Promise(done =>
    execFile(process.execPath, argv, (failure, stdout, stderr) => {
      const text = stdout + stderr
      done({
        first: text.split('\n')[0] ?? '',
        text,
        exit: failure === null ? 0 : Number(failure.code),
      })
    }),
  )
}

const why = (agent: TierAgent, ...what: string[]) => muster(agent, 'why', ...what)

/**
 * Waits until the text of `muster why` matches `sentence`, in which `^` is the start of the first line.
 * It calls the agent's API directly, because starting a process for each poll would take most of the
 * CPU time.
 * @returns The exit status that `muster why` would have at that moment.
 */
async function says(agent: TierAgent, what: string | undefined, sentence: RegExp): Promise<number> {
  const subject = what === undefined ? {} : { what }
  const asked = async () => {
    const report = await apiRequest(join(agent.directory, 'a.sock'), 'GET /v1/why', subject)
    // On a busy test machine, the agent rightly reports that its host is short of CPU time, and lowers
    // the severity of the alerts that this may explain.
    const alerts = report.alerts
      .filter(({ code }) => code !== 'overloaded')
      .map(alert =>
        alert.labels.reason === HOST_CONDITION_REASON
          ? { ...alert, severity: 'warning' as const }
          : alert,
      )
    return { ...report, alerts }
  }
  const fits = (report: WhyReport) =>
    sentence.test(
      buildWhyLines(report)
        .map(({ text }) => text)
        .join('\n'),
    )
  const { alerts, isGone } = await eventually(asked, fits)
  return isGone === true || alerts.some(isFault) ? 1 : 0
}

/**
 * An application that responds with the status and body in the file `$MODE`, such as
 * `500 database gone`. `/users` always gets a 500, and `/slow` takes 15 s. It runs until it is killed.
 */
const APP = `
const { readFileSync } = require('node:fs')
require('node:http').createServer((asked, answer) => {
  const [, code, body] = /^(\\d+) ?(.*)/.exec(readFileSync(process.env.MODE, 'utf8'))
  if (asked.url === '/slow') return void setTimeout(() => answer.end('at last'), 15_000)
  answer.statusCode = asked.url === '/users' ? 500 : Number(code)
  answer.end(body)
}).listen(Number(process.env.PORT), process.env.HOST, () => console.log('listening'))
process.on('SIGTERM', () => process.exit(0))
`

/**
 * Sets the status and body with which the application called `name` responds from now on.
 * @returns The path of the file that holds the response.
 */
function mode(tier: Tier, name: string, response: string): string {
  const path = join(tier.directory, `${name}.mode`)
  writeFileSync(`${path}.new`, response)
  renameSync(`${path}.new`, path)
  return path
}

function app(tier: Tier, name: string, host: number) {
  const env = { MODE: mode(tier, name, '200 fine'), HOST: tier.ip(host), PORT: '3000' }
  return tier.run(`${name}-app`, [process.execPath, '-e', APP], env, host)
}

/** Starts a plain `serf agent`, and the application on the same host. */
async function plain(
  tier: Tier,
  name: string,
  host: number,
  tags: readonly string[] = ['role=backend'],
) {
  const part = app(tier, name, host)
  const flags = [...tags.flatMap(tag => ['-tag', tag]), ...tier.joinQuickly()]
  return { app: part, ...(await tier.serf(name, host, flags)) }
}

/** Sends a command to HAProxy's socket, as an operator would, and returns the response. */
function poke(balancer: TierAgent, line: string): Promise<string> {
  return new Promise((done, fail) => {
    const socket = connect(join(balancer.directory, 'r/haproxy.sock'), () => socket.end(`${line}\n`))
    let text = ''
    socket.on('data', chunk => (text += chunk.toString()))
    socket.on('end', () => done(text))
    socket.on('error', fail)
  })
}

function balancer(tier: Tier, pools: object, more: object = {}): TierAgent {
  const frontends = { http: { bind: `${tier.ip(1)}:8080`, pool: Object.keys(pools)[0] } }
  return tier.balancer(LOCAL, { balancer: { stats: `${tier.ip(1)}:1936`, frontends, pools, ...more } })
}

/** Runs a shell command in the environment in which the tier's agents run. */
async function onHost(tier: Tier, line: string): Promise<void> {
  expect(await tier.run('line', ['sh', '-c', line]).exited).toBe(0)
}

async function untilBalances(lb: TierAgent): Promise<void> {
  await eventually(
    () => lb.status(),
    status => status.balancer?.haproxy.pid !== undefined,
  )
}

const CHECK = { check: { http: '/up', interval: '200ms', timeout: '1s', fall: 3 } }

test.concurrent('the first line of muster why says what is wrong with the server, membership or tags of a plain Serf agent', async () => {
  await using tier = await Tier.open()
  const lb = balancer(tier, { web: CHECK, solo: CHECK })
  await untilBalances(lb)
  const names = ['m1', 'm2', 'm4', 'm5', 'm6', 'm7', 'm8', 'm17', 'm18', 'm20']
  const members = new Map(
    await Promise.all(names.map(async (name, at) => [name, await plain(tier, name, 11 + at)] as const)),
  )
  await Promise.all([
    plain(tier, 'm3', 31, ['role=backend', 'port=3999']),
    plain(tier, 'm9', 32, ['role=backend', 'weight=0']),
    plain(tier, 'm10', 33, ['role=backend', 'pool=api']),
    plain(tier, 'm11', 34, ['role=backend', 'port=99999']),
    plain(tier, 'm12;x', 35),
    plain(tier, 'm14', 36, ['role=database']),
    plain(tier, 'm16', 37, ['role=backend', 'pool=solo']),
  ])
  await untilReady(lb, ['m9', ...names].sort())
  expect(await says(lb, 'm1', /^m1 is in rotation in pool web: .*its last check passed/)).toBe(0)
  expect(await says(lb, undefined, /^m3 is not in pool web yet/m)).toBe(1)

  mode(tier, 'm1', '500 database gone')
  mode(tier, 'm2', '404 nothing here')
  await tier.signal('m4-app', 'KILL')
  await tier.signal('m5-app', 'STOP')
  await tier.signal('m6', 'STOP')
  await Promise.all([
    tier.signal('m7-app', 'KILL'),
    tier.signal('m7', 'KILL'),
    tier.signal('m8', 'INT'),
  ])
  await eventually(
    () => serf(members.get('m17') as never, 'tags', '-delete', 'role'),
    () => true,
  )

  expect(
    await says(
      lb,
      'm1',
      /^m1 has been out of pool web for \d+ [sm]: GET \/up answered 500 \(\d+ checks failed\); last body "database gone"/,
    ),
  ).toBe(1)
  expect(await says(lb, `${tier.ip(11)}:3000`, /GET \/up answered 500/)).toBe(1)
  expect(
    await says(lb, 'm2', /^m2 (is|has been) out of .* GET \/up answered 404.* "nothing here"/),
  ).toBe(1)
  expect(
    await says(
      lb,
      'm3',
      /^m3 is not in pool web yet: .*nothing is listening on \S+\.31:3999: connection refused/,
    ),
  ).toBe(1)
  expect(
    await says(lb, 'm4', /^m4 (is|has been) out of .*nothing is listening on .*connection refused/),
  ).toBe(1)
  expect(
    await says(lb, 'm5', /^m5 is not answering any requests: it gets no new requests in pool web/),
  ).toBe(1)
  expect(
    await says(
      lb,
      'm6',
      /^m6 is in rotation in pool web: its member failed, .*; its agent has not responded for \d+ [sm]/,
    ),
  ).toBe(1)
  expect(
    await says(
      lb,
      'm7',
      /^m7 (is|has been) out of .*: its cluster member failed \d+ [sm] ago .* checks fail: nothing is listening on/,
    ),
  ).toBe(1)
  expect(await says(lb, 'm8', /^m8 .*left the cluster \d+ [sm] ago/)).toBe(0)
  expect(await says(lb, 'm9', /^m9 gets no new clients in pool web: its tag gives it weight 0/)).toBe(0)
  expect(
    await says(
      lb,
      'm10',
      /^m10 gets no requests for pool api, because lb does not have that pool; its pools are /,
    ),
  ).toBe(1)
  expect(
    await says(
      lb,
      'm11',
      /^m11 is not in any pool, because the load balancers refuse its announcement: tag port="99999" is not a port/,
    ),
  ).toBe(1)
  expect(
    await says(
      lb,
      'm12;x',
      /^m12;x is not in any pool, because the load balancers refuse its announcement: its name is not a valid server name/,
    ),
  ).toBe(1)
  expect(
    await says(lb, 'm14', /^m14 is alive, but does not serve a pool, because none of its tags/),
  ).toBe(0)
  expect(await says(lb, 'm17', /^m17 is not in pool web: its agent withdrew it \d+ [sm] ago/)).toBe(0)

  await eventually(
    () => muster(lb, 'drain', 'm20', '--reason', 'new disk'),
    ({ exit }) => exit === 0,
  )
  expect(
    await says(lb, 'm20', /^m20 was drained by \S+@lb \d+ [sm] ago \("new disk"\): 0 open sessions/),
  ).toBe(0)
  const twin = ['-bind', `${tier.ip(19)}:7947`, '-rpc-addr', `${tier.ip(19)}:7374`, '-node', 'm13']
  const more = ['-tag', 'role=backend', `-encrypt=${CLUSTER_KEY}`, ...tier.joinQuickly()]
  tier.run('m13', [programPath('serf'), 'agent', ...twin, ...more], {}, 19)
  expect(await says(lb, 'm13', /^m13 is not in pool web: m18 already uses \S+\.19:3000,/)).toBe(1)
  for (let at = 0; at < 3; at++) {
    mode(tier, 'm2', '200 fine')
    await says(lb, 'm2', /^m2 (is in rotation|is kept out)/)
    mode(tier, 'm2', '500 again')
    await says(lb, 'm2', /^m2 (is|has been|is kept) out of/)
  }
  mode(tier, 'm2', '200 fine')
  expect(
    await says(
      lb,
      'm2',
      /^m2 (is kept out of pool web: |is in rotation in pool web, but it is flapping: )/,
    ),
  ).toBe(1)
  for (let at = 0; at < 100; at++) await ask(`${tier.site}users`)
  expect(
    await says(
      lb,
      'm18',
      /^m18 is in rotation in pool web and its health checks pass, but it answered \d+ of \d+ requests with 5xx/,
    ),
  ).toBe(1)
  await tier.signal('m16-app', 'KILL')
  const empty =
    /^pool solo has no server in rotation, so requests wait for up to 10 s\..*\nm16 (is|has been) out of pool solo .*nothing is listening on/
  expect(await says(lb, 'solo', empty)).toBe(1)
  await eventually(
    () => serf(members.get('m1') as never, 'force-leave', '-prune', 'm7'),
    () => true,
  )
  expect(
    await says(
      lb,
      'm7',
      /^m7 is no longer in the cluster; .* \d+ [sm] ago; to see it: muster history m7/,
    ),
  ).toBe(1)
  expect(await why(lb, 'm77')).toMatchObject({
    exit: 1,
    first: expect.stringMatching(/nothing is called "m77".*did you mean "m\d/),
  })
})

test.concurrent('muster why reports that someone manually changed a server in HAProxy', async () => {
  await using tier = await Tier.open()
  const lb = tier.balancer({}, { services: tier.services('lb', 1) }, LONG_TIMEOUT_CHECK)
  await eventually(
    () => poke(lb, 'show stat'),
    stat => /^web,slot1,.*,UP,/m.test(stat),
  )
  await poke(lb, 'set server web/slot1 state maint')
  const restored =
    /^lb is in rotation in pool web: someone manually changed it in HAProxy \d+ [sm] ago \(restored/m
  expect(await says(lb, 'web/lb', restored)).toBe(0)
})

/**
 * Starts a Muster agent that runs the application as its service `app`. The settings in `service`
 * override the defaults.
 */
function own(
  tier: Tier,
  name: string,
  host: number,
  service: object = {},
  more: object = {},
): TierAgent {
  const env = { MODE: mode(tier, name, '200 fine'), HOST: tier.ip(host), PORT: '3000' }
  const command = [process.execPath, '-e', APP]
  const services = {
    app: { command, env, pool: 'web', port: 3000, ready: { http: '/up' }, ...service },
  }
  return tier.muster(name, host, { cluster: { ...LOCAL, join: [tier.gossip(1)] }, services, ...more })
}

test.concurrent("muster why explains the state of a service, both on the load balancer and on the service's host", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  // Turn off outlier detection, because it could replace the frozen process on a6 before the test has
  // seen it.
  const lb = balancer(tier, { web: { ...CHECK, outliers: false } })
  await untilBalances(lb)
  const dying = ['sh', '-c', 'echo Error: no database; echo Node.js v20; exit 3']
  const a = Object.fromEntries(
    [
      own(tier, 'a1', 11),
      own(tier, 'a2', 12, { command: dying, restart: { min: '20ms', quarantine_after: 2 } }),
      own(tier, 'a3', 13, { command: dying, restart: { min: '60s', max: '60s' } }),
      own(tier, 'a4', 14),
      own(tier, 'a5', 15, { port: 3001, ready: { port: 3001 } }),
      own(tier, 'a6', 16),
      own(tier, 'a7', 17, { ready: { port: 3000 } }),
      own(tier, 'a8', 18, { stop: { drain: '20s' } }),
      own(tier, 'a9', 19),
      own(tier, 'a10', 20, { restart: { min: '20ms' } }),
    ].map(entry => [entry.name, entry]),
  ) as Record<string, TierAgent>
  mode(tier, 'a4', '503 still warming up')
  mode(tier, 'a7', '404 no such page')
  await untilReady(lb, ['a1', 'a10', 'a6', 'a8', 'a9'])
  for (const what of ['a1:3000', 'web/a1', 'web/a1:3000', `${tier.ip(11)}:3000`])
    expect(await says(lb, what, /^a1 is in rotation in pool web: /)).toBe(0)

  const quarantined =
    /^a2 is not in pool web: its service app was quarantined after \d+ restarts?: «?exit status 3: "Error: no database"(» \(says a2\))?/
  expect(await says(lb, 'a2', quarantined)).toBe(1)
  expect(await says(a['a2'] as TierAgent, undefined, quarantined)).toBe(1)
  expect((await poolOf(lb)).filter(({ name }) => name === 'a2')).toEqual([
    {
      name: 'a2',
      address: `${tier.ip(12)}:3000`,
      state: 'down',
      reason: '«exit status 3: "Error: no database"» (says a2)',
    },
  ])
  expect(
    await says(
      lb,
      'a3',
      /^service app on a3 exited \d+ [sm] ago and will be restarted: «exit status 3: "Error: no database"» \(says a3\).*: muster logs app/,
    ),
  ).toBe(1)
  expect(
    await says(
      lb,
      'a4',
      /^a4 is not in pool web: its service app has been running for \d+ [sm], but is not ready: GET \/up answered 503, body "still warming up"/,
    ),
  ).toBe(1)
  expect(
    await says(
      lb,
      'a5',
      /^a5 is not in pool web: its service app is configured for port 3001, but its process \(pid \d+\) listens on port 3000/,
    ),
  ).toBe(1)
  expect(
    await says(
      lb,
      'a7',
      /^a7 is not in pool web yet: .*first probe is failing: GET \/up answered 404; last body "no such page"/,
    ),
  ).toBe(1)

  const pidOf = async (name: string) =>
    (await (a[name] as TierAgent).status()).services[0]?.pid as number
  await tier.signal(await pidOf('a6'), 'STOP')
  expect(
    await says(
      lb,
      'a6',
      /^a6 (is|has been) out of pool web .*the process of its service app \(pid \d+\) was suspended by a signal or a debugger/,
    ),
  ).toBe(1)
  await tier.signal(await pidOf('a10'), 'KILL')
  const restarted =
    /^service app on a10 exited and was restarted \d+ [sm] ago: «killed by SIGKILL \(.*dmesg.*\)» \(says a10\), 1 restart so far/m
  // A crash stays a warning until the new process has run for some seconds.
  await eventually(
    () => says(lb, 'a10', restarted),
    exit => exit === 0,
  )
  expect(
    await says(
      a['a10'] as TierAgent,
      'app',
      /^a10 is in rotation .* on lb: [^]*restarted \d+ [sm] ago: killed by SIGKILL \(.*\), 1 restart/,
    ),
  ).toBe(0)

  expect(await tier.ask(a['a10'] as TierAgent, 'status')).toMatch(
    /^app +ready +\d+ +\S+ +was restarted \d+ [sm] ago after this failure: killed by SIGKILL/m,
  )

  expect(
    await says(lb, 'web', /^a\d+ (is|has been) [^]*^pool web has \d of 10 servers in rotation/m),
  ).toBe(1)
  const json = JSON.parse((await why(lb, 'a2', '-o', 'json')).text) as WhyReport
  expect(json).toMatchObject({
    what: 'a2',
    node: 'lb',
    alerts: [{ code: 'exited', severity: 'warning', labels: { subject: 'a2' } }],
  })
  expect(json.evidence.find(({ from }) => from === 'process')).toMatchObject({
    seenBy: 'a2',
    facts: { restarts: 1 },
  })

  const slow = Promise.all(
    Array.from({ length: 8 }, () => fetch(`${tier.site}slow`).then(response => response.text())),
  )
  const slotOfA8 = (await poolOf(lb)).find(({ name }) => name === 'a8')?.slot
  await eventually(
    () => poke(lb, 'show stat'),
    csv =>
      csv.split('\n').some(row => row.startsWith(`web,${slotOfA8},`) && Number(row.split(',')[4]) > 0),
  )
  await tier.signal('a8', 'TERM')
  expect(
    await says(
      lb,
      'a8',
      /^a8 gets no new clients in pool web: its service app is being drained and stopped \(.*\), [1-9] sessions? left/,
    ),
  ).toBe(0)
  await tier.signal('a9', 'STOP')
  expect(
    await says(lb, 'a9', /^a9 is in rotation in pool web, but the agent on a9 is not responding/),
  ).toBe(1)
  expect(new Set(await slow)).toEqual(new Set(['at last']))
})

/**
 * Returns a template that raises no alerts, because it has every setting that Muster warns about if it
 * is missing.
 */
function soundTemplate(tier: Tier, line: string): string {
  const settings = [
    'option redispatch 1',
    'retry-on conn-failure empty-response',
    'option idle-close-on-response',
  ]
  return siteTemplate(tier, line).replace('defaults\n', `defaults\n  ${settings.join('\n  ')}\n`)
}

test.concurrent('muster why explains problems with the template, configuration, HAProxy or disk of a running load balancer', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const path = join(tier.directory, 'site.hbs')
  writeFileSync(path, soundTemplate(tier, 'balance roundrobin'))
  const state = join(tier.directory, 'lb/s')
  mkdirSync(state, { recursive: true })
  // The mount is only visible to this tier, and disappears with it.
  await onHost(tier, `mount -t tmpfs -o size=512k tmpfs ${state}`)
  const lb = tier.balancer(LOCAL, { balancer: { template: path, pools: { web: {} } } })
  await untilBalances(lb)
  await plain(tier, 'm1', 11)
  await untilReady(lb, ['m1'])
  expect(
    await says(
      lb,
      undefined,
      /^lb has no warnings: pool web has 1 of 1 server in rotation, HAProxy 2\.\S+ is ready/,
    ),
  ).toBe(0)

  writeFileSync(path, soundTemplate(tier, '{{#each}'))
  expect((await muster(lb, 'apply')).exit).not.toBe(0)
  expect(
    await says(lb, undefined, /^the template is invalid; the previous one stays active: .*site\.hbs/),
  ).toBe(1)
  writeFileSync(path, soundTemplate(tier, 'balance {{nobody}}'))
  expect(await says(lb, undefined, /^the template is invalid.*nobody/)).toBe(1)
  writeFileSync(path, soundTemplate(tier, 'balance nonsense'))
  expect((await muster(lb, 'apply')).exit).not.toBe(0)
  expect(
    await says(
      lb,
      undefined,
      /^HAProxy rejected the new configuration; the previous one stays active: .*balance only supports/,
    ),
  ).toBe(1)
  writeFileSync(path, soundTemplate(tier, 'balance leastconn'))
  expect((await muster(lb, 'apply')).exit).toBe(0)
  expect(await ask(tier.site)).toMatch(/status 200|fine/)

  await onHost(tier, `echo '# by hand' >> ${state}/haproxy.cfg`)
  expect(
    await says(
      lb,
      undefined,
      /^someone manually changed HAProxy's configuration file \d+ [sm] ago: restored/m,
    ),
  ).toBe(0)

  await onHost(tier, `cat /dev/zero > ${state}/full; true`)
  const socket = join(lb.directory, 'a.sock')
  const codesNow = async () => {
    const { alerts } = await apiRequest(socket, 'GET /v1/why', {})
    return alerts.map(({ labels }) => labels.reason)
  }
  await eventually(
    async () => {
      // Each apply is written to the event log, which eventually fills its last disk block.
      await apiRequest(socket, 'POST /v1/apply')
      return codesNow()
    },
    codes => codes.includes('event-log'),
  )
  await plain(tier, 'm2', 12)
  await eventually(codesNow, codes => codes.includes('disk'))
  expect(await says(lb, undefined, /ENOSPC|^the disk that contains \S+ is full/)).toBe(1)
  await onHost(tier, `rm ${state}/full`)

  const pid = (await lb.status()).balancer?.haproxy.pid as number
  await tier.signal(pid, 'STOP')
  const worker = Number((await poke(lb, 'show info')).match(/^Pid: (\d+)/m)?.[1])
  await tier.signal(worker, 'STOP')
  expect(await says(lb, undefined, /^the HAProxy process on lb exited or is frozen/)).toBe(1)
  expect(await says(lb, 'm1', /^the HAProxy process on lb exited or is frozen/)).toBe(1)
  expect((await muster(lb, 'apply', '--reload')).exit).toBe(1)
  for (const frozen of [pid, worker]) await tier.signal(frozen, 'CONT')
  expect(await says(lb, 'm1', /^m1 is in rotation in pool web: /)).toBe(0)
  const thawed = await eventually(
    () => why(lb),
    ({ exit }) => exit === 0,
  )
  // An unresponsive HAProxy must not be reported as a configuration error.
  expect(thawed.text).not.toContain('was not applied')
})

test.concurrent("muster why explains a node that can't join, a cluster without a load balancer, and two nodes with the same name", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const alone = own(tier, 'a1', 11)
  expect(
    await says(
      alone,
      undefined,
      /^a1 has not joined a cluster, because none of the addresses in its join list/,
    ),
  ).toBe(1)
  expect(
    await says(alone, 'app', /^app gets no traffic: a1 has not found a cluster member to join/),
  ).toBe(1)
  await tier.serf('m1', 1, ['-profile', 'local'])
  expect(
    await says(alone, 'app', /^app gets no traffic: no load balancer is alive in the cluster/),
  ).toBe(1)
  await tier.serf('m2', 2, tier.joinQuickly())
  // Join through a1, so that a1 is sure to see the second twin.
  const join1 = { cluster: { ...LOCAL, join: [tier.gossip(11)] } }
  await tier.serf('twin', 3, tier.joinQuickly())
  const loser = tier.muster('twin-2', 4, { ...join1, node: { name: 'twin' } })
  expect(
    await says(
      loser,
      undefined,
      /^twin lost a name conflict: another host \(\S+\) is also called twin/,
    ),
  ).toBe(1)
  expect(
    await says(alone, undefined, /^two hosts are called twin: \S+ and (\S+); \1 gets no traffic/m),
  ).toBe(1)
})

test.concurrent('muster why distinguishes an isolated load balancer from failed members, and explains a loopback address', {
  tags: 'slow',
}, async () => {
  const hosts = await Machines.open([1, 2, 3])
  await using tier = await Tier.open(hosts)
  const lb = tier.balancer(LOCAL, {})
  await untilBalances(lb)
  for (const host of [2, 3]) await plain(tier, `m${host}`, host)
  await untilReady(lb, ['m2', 'm3'])
  const flags = [
    '-bind=127.0.0.5:7946',
    '-rpc-addr=127.0.0.5:7373',
    '-node=local',
    `-encrypt=${CLUSTER_KEY}`,
    '-tag=role=backend',
    ...tier.joinQuickly(),
  ]
  tier.run('local', [programPath('serf'), 'agent', ...flags], {}, 1)
  expect(
    await says(
      lb,
      'local',
      /^local is not in any pool, because the load balancers refuse its announcement: other hosts cannot reach its address 127\.0\.0\.5/,
    ),
  ).toBe(1)
  await tier.signal('local', 'INT')
  // The other hosts can't reach this member, so on a busy machine it may be marked as failed before it
  // has left.
  const forceLeave = async () => {
    await tier.ask(lb, 'force-leave', 'local')
    return (await lb.status()).members.left
  }
  await eventually(forceLeave, left => left === 1, 1_000)
  await hosts.network.cutLink(1, ['gossip'])
  const cutOff = /^lb is probably isolated by a network partition: 2 members failed together/
  expect(await says(lb, undefined, cutOff)).toBe(1)
  expect(
    await says(lb, 'm2', /^lb is probably isolated.*\(m2 and m3\).*\nm2 is in rotation in pool web/),
  ).toBe(1)
})

test.concurrent('a healthy plain Serf agent with a pool tag is not reported as an agent that does not respond', async () => {
  await using tier = await Tier.open()
  const lb = balancer(tier, { web: CHECK })
  await untilBalances(lb)
  await plain(tier, 'n1', 11, [`pool.web=${tier.ports.web}`])
  await untilReady(lb, ['n1'])
  expect(await tier.ask(lb, 'why')).not.toContain('not responding')
  expect(await tier.ask(lb, 'why', 'n1')).not.toContain('not responding')
})
