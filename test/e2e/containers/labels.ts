/** Containers that others have started, found by their labels, on a real Docker engine. */
import { randomBytes } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { request } from 'node:http'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { docker } from './engine.ts'
import { IMAGE } from '../../../lab/harness/docker-engine.ts'
import { Tier, type TierAgent, untilReady } from '../../../lab/harness/tier.ts'
import { eventually } from '../../../lab/harness/wait.ts'
import { apiRequest } from '../../../src/api/index.ts'

/** Starts a site as its owner would. Its page is its name. */
function run(name: string, options: string, image = IMAGE): void {
  const command = `echo ${name} >/index.html; exec httpd -f -p 80 -h /`
  docker.docker(`run -d --init --expose 80 --name ${name} ${options} ${image} sh -c '${command}'`)
}

const discovers = () => ({ docker: { socket: docker.socket, discover: true } })

/** Returns the page of a site, or the status if it is not 200. */
function pageOf(tier: Tier, host: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const sent = request(tier.site, { agent: false, headers: { host } }, answer => {
      let body = ''
      answer.on('data', chunk => (body += String(chunk)))
      answer.on('end', () => resolve(answer.statusCode === 200 ? body.trim() : `${answer.statusCode}`))
    })
    sent.on('error', reject)
    sent.end()
  })
}

const untilPage = (tier: Tier, host: string, page: string) =>
  eventually(
    () => pageOf(tier, host),
    found => found === page,
  )

const untilWarnings = (agent: TierAgent, ...wanted: RegExp[]) =>
  eventually(
    async () => (await agent.status()).warnings ?? [],
    warnings => wanted.every(pattern => warnings.some(warning => pattern.test(warning))),
  )

async function poolNames(balancer: TierAgent): Promise<string[]> {
  const { balancer: report } = await balancer.status()
  return (report?.pools ?? []).map(({ name }) => name.replace(/__.*/, '')).sort()
}

test('a container gets requests as its labels say, until it stops', async () => {
  await using tier = await Tier.open()
  let balancer = tier.balancer({}, discovers(), undefined, { labels: { pools: 'web' } })
  run('inside', '-l muster.pool=web')
  run('published', `-l muster.pool=web -l muster.prot=80 -p ${tier.ip(1)}:3456:80`)
  await untilReady(balancer, ['inside', 'lb'])
  expect((await balancer.status()).warnings).toEqual([
    'container published: muster.prot: is not known; did you mean "muster.port"?',
  ])
  expect((await apiRequest(balancer.socket, 'GET /v1/host')).services).toContainEqual(
    expect.objectContaining({ name: 'inside', pool: 'web', version: IMAGE, isDiscovered: true }),
  )
  docker.docker('pause inside')
  docker.docker('rename inside renamed')
  await eventually(
    () => balancer.status(),
    ({ warnings = [] }) =>
      warnings.includes('container renamed: paused: gets no requests until docker unpause'),
  )
  await untilReady(balancer, ['lb'])
  docker.docker('unpause renamed')
  await untilReady(balancer, ['lb', 'renamed'])
  docker.docker('stop -t 1 renamed')
  await untilReady(balancer, ['lb'])

  // Somebody has begun to edit the file. That must not be applied.
  const file = join(balancer.directory, 'muster.yaml')
  const unchanged = readFileSync(file, 'utf8')
  const config = JSON.parse(unchanged) as { balancer: { pools: object } }
  config.balancer.pools = { ...config.balancer.pools, unfinished: {} }
  writeFileSync(file, JSON.stringify(config))
  run('shop', "-l 'traefik.http.routers.shop.rule=Host(`shop.test`)'")
  run('blog', '-e VIRTUAL_HOST=blog.test')
  await untilPage(tier, 'shop.test', 'shop')
  await untilPage(tier, 'blog.test', 'blog')
  expect(await pageOf(tier, 'other.test')).toBe('published')
  expect(await poolNames(balancer)).toEqual(['site_blog_test', 'site_shop', 'web'])

  // A new agent goes on with the same sites and servers.
  writeFileSync(file, unchanged)
  await tier.signal('lb', 'KILL')
  await balancer.process.exited
  balancer = tier.startAgain('lb', 1)
  await untilReady(balancer, ['lb'])
  expect((await balancer.status()).balancer?.haproxy.reloads).toBe(0)

  // What happens while the engine restarts is found afterwards.
  docker.kill('SIGKILL')
  expect(await pageOf(tier, 'shop.test')).toBe('shop')
  await docker.start()
  docker.docker('rm -f shop published')
  await untilPage(tier, 'blog.test', 'blog')
  await untilReady(balancer, [])
  await eventually(
    () => poolNames(balancer),
    names => names.join() === 'site_blog_test,web',
  )
})

test('the balancer of another host learns the host names of containers, and forgets them', async () => {
  await using tier = await Tier.open()
  const encrypt = randomBytes(32).toString('base64')
  const pools = { web: { hold: { time: '0s' } } } // it has no servers in this test
  const balancer = tier.balancer({ encrypt }, {}, {}, { pools, labels: { hosts: 'shop.test' } })
  const cluster = { encrypt, join: [tier.gossip(1)] }
  const host = tier.muster('web-2', 2, { cluster, ...discovers() })
  run('shop', `-l muster.host=shop.test -p ${tier.ip(2)}:3456:80`)
  run('inside', '-l muster.host=inside.test')
  await untilPage(tier, 'shop.test', 'shop')
  expect(await poolNames(balancer)).toEqual(['site_shop_test', 'web'])
  const { warnings } = await host.status()
  expect(warnings).toEqual([
    'container inside: port 80: other hosts cannot reach it, and this one has no balancer. Start the container with -p 80',
  ])
  run('thief', `-l muster.host=bank.test -p ${tier.ip(2)}:3457:80`)
  await untilWarnings(balancer, /container thief on web-2 .* add "bank.test" to balancer.labels.hosts/)
  await eventually(
    () => apiRequest(host.socket, 'GET /v1/why'),
    report => JSON.stringify(report).includes('lb has not taken its labels'),
  )
  docker.docker('rm -f shop')
  await eventually(
    () => poolNames(balancer),
    names => names.join() === 'web',
  )
})

test("no container gets another site's requests, or holds up the balancer's other changes", async () => {
  await using tier = await Tier.open()
  const balancer = tier.balancer({}, { ...discovers(), services: tier.services('lb', 1) })
  const app = (name: string) =>
    `-l 'traefik.http.routers.app.rule=Host(\`${name}.test\`)' -l traefik.http.services.app.loadbalancer.server.port=80`
  docker.docker(`import -c 'LABEL muster.host=main.test' ${docker.directory}/image.tar labeled`)
  run('inherits', '', 'labeled')
  run('intruder', '-l muster.pool=web')
  // HAProxy takes no interval of more than 24 days.
  const check = 'traefik.http.services.app.loadbalancer.healthcheck'
  run('refused', `${app('refused')} -l ${check}.path=/ -l ${check}.interval=9999h`)
  run('red', app('red'))
  run('blue', app('blue'))
  run('second', '-e VIRTUAL_HOST=red.test')
  const loop = `-e VIRTUAL_HOST=loop.test -e VIRTUAL_PORT=${tier.ports.site}`
  docker.docker(`run -d --init --network host ${loop} ${IMAGE} sleep 600`)
  await untilWarnings(
    balancer,
    /^container inherits: muster.host: has no effect, because the image has it/,
    /add "web" to balancer.labels.pools/,
    /^container refused on lb gets no requests for refused.test: HAProxy refuses it: .*overflow/,
    /^container second on lb .* container red on lb has claimed the name first/,
    /is the balancer's own address/,
  )
  await untilReady(balancer, ['lb'])
  await untilPage(tier, 'red.test', 'red')
  await untilPage(tier, 'blue.test', 'blue')
  for (const name of ['red', 'red', 'blue', 'blue'])
    expect(await pageOf(tier, `${name}.test`)).toBe(name)
  expect(await pageOf(tier, 'main.test')).not.toBe('inherits')
  expect(await pageOf(tier, 'refused.test')).toBe('503')

  const file = join(balancer.directory, 'muster.yaml')
  const config = JSON.parse(readFileSync(file, 'utf8')) as { balancer: { pools: object } }
  config.balancer.pools = { ...config.balancer.pools, added: {} }
  writeFileSync(file, JSON.stringify(config))
  expect((await apiRequest(balancer.socket, 'GET /v1/plan')).refusal).toBeUndefined()
  await apiRequest(balancer.socket, 'POST /v1/apply', {})
  docker.docker('rm -f blue')
  const names = await eventually(
    () => poolNames(balancer),
    found => found.filter(name => name === 'site_app').length === 1,
  )
  expect(names).toContain('added')
  expect(await pageOf(tier, 'blue.test')).toBe('503')
})
