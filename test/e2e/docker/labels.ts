/** Tests discovering containers that Muster didn't start by their labels, on a real Docker daemon. */
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { request } from 'node:http'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { docker } from './engine.ts'
import { IMAGE } from '../../harness/docker-engine.ts'
import { sentencesIn, Tier, type TierAgent, untilReady } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { apiRequest, buildWhyLines } from '../../../src/cluster/api/index.ts'

/** Starts a site with `docker run`, as its owner would. The site responds with its own name. */
function run(name: string, options: string, image = IMAGE): void {
  const command = `echo ${name} >/index.html; exec httpd -f -p 80 -h /`
  docker.docker(`run -d --init --expose 80 --name ${name} ${options} ${image} sh -c '${command}'`)
}

const discovers = () => ({ docker: { socket: docker.socket, discover: true } })

/** Returns the body of a site's response, or the status code if it isn't 200. */
function pageOf({ site }: Pick<Tier, 'site'>, host: string, path = '/'): Promise<string> {
  return new Promise((resolve, reject) => {
    const sent = request(site, { agent: false, path, headers: { host } }, response => {
      let body = ''
      response.on('data', chunk => (body += String(chunk)))
      response.on('end', () =>
        resolve(response.statusCode === 200 ? body.trim() : `${response.statusCode}`),
      )
    })
    sent.on('error', reject)
    sent.end()
  })
}

const untilPage = (tier: Pick<Tier, 'site'>, host: string, page: string) =>
  eventually(
    () => pageOf(tier, host),
    found => found === page,
  )

const untilAlerts = (agent: TierAgent, ...wanted: RegExp[]) =>
  eventually(
    async () => sentencesIn(await agent.status()),
    alerts => wanted.every(pattern => alerts.some(alert => pattern.test(alert))),
  )

async function poolNames(balancer: TierAgent): Promise<string[]> {
  const { balancer: report } = await balancer.status()
  return (report?.pools ?? []).map(({ name }) => name.replace(/__.*/, '')).sort()
}

test('a container gets requests according to its labels until it stops', async () => {
  await using tier = await Tier.open()
  let balancer = tier.balancer({}, discovers(), undefined, { labels: { pools: 'web' } })
  run('inside', '-l muster.pool=web')
  run('published', `-l muster.pool=web -l muster.prot=80 -p ${tier.ip(1)}:3456:80`)
  await untilReady(balancer, ['inside', 'lb'])
  await eventually(
    async () => sentencesIn(await balancer.status()).join(),
    alerts =>
      /^container published: muster.prot: is not known; did you mean "muster.port"\?[^,]*$/.test(
        alerts,
      ),
  )
  expect((await apiRequest(balancer.socket, 'GET /v1/host')).services).toContainEqual(
    expect.objectContaining({
      name: 'inside',
      pool: 'web',
      version: `${IMAGE}:latest`,
      isDiscovered: true,
    }),
  )
  docker.docker('pause inside')
  docker.docker('rename inside renamed')
  await untilAlerts(balancer, /^container renamed on lb gets no requests for pool web: it is paused/)
  await untilReady(balancer, ['lb'])
  docker.docker('unpause renamed')
  await untilReady(balancer, ['lb', 'renamed'])
  docker.docker('stop -t 1 renamed')
  await untilReady(balancer, ['lb'])

  // Someone is halfway through editing the file. Discovering a container must not apply their edit.
  const file = join(balancer.directory, 'muster.yaml')
  const unchanged = readFileSync(file, 'utf8')
  const config = JSON.parse(unchanged) as { balancer: { pools: object } }
  config.balancer.pools = { ...config.balancer.pools, unfinished: {} }
  writeFileSync(file, JSON.stringify(config))
  run('shop', "-l traefik.enable=true -l 'traefik.http.routers.shop.rule=Host(`shop.test`)'")
  run('blog', '-e VIRTUAL_HOST=blog.test')
  await untilPage(tier, 'shop.test', 'shop')
  await untilPage(tier, 'blog.test', 'blog')
  expect(await pageOf(tier, 'other.test')).toBe('published')
  expect(await poolNames(balancer)).toEqual(['site_blog_test', 'site_shop', 'web'])

  // After a restart, the agent continues with the same sites and servers.
  writeFileSync(file, unchanged)
  await tier.signal('lb', 'KILL')
  await balancer.process.exited
  balancer = tier.startAgain('lb', 1)
  await untilReady(balancer, ['lb'])
  expect((await balancer.status()).balancer?.haproxy.reloads).toBe(0)

  // The agent catches up on changes that happen around a restart of Docker.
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

test('a load balancer on another host adds and removes the domains of containers', async () => {
  await using tier = await Tier.open()
  const encrypt = randomBytes(32).toString('base64')
  const pools = { web: { hold: { time: '0s' } } } // this pool stays empty in this test
  const balancer = tier.balancer({ encrypt }, {}, {}, { pools, labels: { hosts: 'shop.test' } })
  const cluster = { encrypt, join: [tier.gossip(1)] }
  const host = tier.muster('web-2', 2, { cluster, ...discovers() })
  run('shop', `-l muster.host=shop.test -p ${tier.ip(2)}:3456:80`)
  run('inside', '-l muster.host=inside.test')
  await untilPage(tier, 'shop.test', 'shop')
  expect(await poolNames(balancer)).toEqual(['site_shop_test', 'web'])
  for (const agent of [host, balancer])
    await untilAlerts(
      agent,
      /^container inside on web-2 gets no requests for inside.test: port 80 is not published/,
    )
  await untilAlerts(balancer, /^container inside .* Also add "inside.test" to balancer.labels.hosts/)
  run('thief', `-l muster.host=bank.test -p ${tier.ip(2)}:3457:80`)
  await untilAlerts(balancer, /container thief on web-2 .* add "bank.test" to balancer.labels.hosts/)
  await eventually(
    () => apiRequest(host.socket, 'GET /v1/why'),
    report => JSON.stringify(report).includes('lb has not accepted its route labels'),
  )
  docker.docker('rm -f shop')
  await eventually(
    () => poolNames(balancer),
    names => names.join() === 'web',
  )
})

test("a container cannot take another site's requests or delay the load balancer's other changes", async () => {
  await using tier = await Tier.open()
  const balancer = tier.balancer({}, { ...discovers(), services: tier.services('lb', 1) })
  const app = (name: string) =>
    `-l traefik.enable=true -l 'traefik.http.routers.app.rule=Host(\`${name}.test\`)' -l traefik.http.services.app.loadbalancer.server.port=80`
  docker.docker(`import -c 'LABEL muster.host=main.test' ${docker.directory}/image.tar labeled`)
  run('inherits', '', 'labeled')
  run('intruder', '-l muster.pool=web')
  // HAProxy rejects intervals longer than 24 days.
  const check = 'traefik.http.services.app.loadbalancer.healthcheck'
  run('refused', `${app('refused')} -l ${check}.path=/ -l ${check}.interval=9999h`)
  run('red', app('red'))
  run('blue', app('blue'))
  run('second', '-e VIRTUAL_HOST=red.test')
  run('private', app('private').replace('-l traefik.enable=true', ''))
  const loop = `-e VIRTUAL_HOST=loop.test -e VIRTUAL_PORT=${tier.ports.site}`
  docker.docker(`run -d --init --network host ${loop} ${IMAGE} sleep 600`)
  await untilAlerts(
    balancer,
    /^container inherits on lb gets no requests: muster.host: has no effect, because it comes from the image/,
    /add "web" to balancer.labels.pools/,
    /^container refused on lb gets no requests for refused.test: HAProxy refused it: .*overflow/,
    /^container second on lb .* container red on lb claimed the domain first/,
    /is the load balancer's own address/,
    /^container private on lb gets no requests for private.test: .* Add traefik.enable=true/,
  )
  await untilReady(balancer, ['lb'])
  await untilPage(tier, 'red.test', 'red')
  await untilPage(tier, 'blue.test', 'blue')
  for (const name of ['red', 'red', 'blue', 'blue'])
    expect(await pageOf(tier, `${name}.test`)).toBe(name)
  expect(await pageOf(tier, 'main.test')).not.toBe('inherits')
  for (const name of ['refused', 'private']) await untilPage(tier, `${name}.test`, '503')

  const file = join(balancer.directory, 'muster.yaml')
  const config = JSON.parse(readFileSync(file, 'utf8')) as { balancer: { pools: object } }
  config.balancer.pools = { ...config.balancer.pools, added: {} }
  writeFileSync(file, JSON.stringify(config))
  // Retry, because HAProxy has to check several files to find the refused site, and on a busy machine
  // that takes longer than the API client's timeout.
  const plan = await eventually(() => apiRequest(balancer.socket, 'GET /v1/plan'), Boolean)
  expect(plan.refusal).toBeUndefined()
  await eventually(() => apiRequest(balancer.socket, 'POST /v1/apply', {}), Boolean)
  docker.docker('rm -f blue')
  const names = await eventually(
    () => poolNames(balancer),
    found => found.filter(name => name === 'site_app').length === 1,
  )
  expect(names).toContain('added')
  await untilPage(tier, 'blue.test', '503') // the status changes before HAProxy does
})

/** Starts two load balancers: `lb`, which discovers the containers, and `far` on another host. */
function twoBalancers(tier: Tier, more: object = {}) {
  const encrypt = randomBytes(32).toString('base64')
  const settings = { pools: { web: {} }, labels: { hosts: '*', pools: 'web' } }
  const lb = tier.balancer({ encrypt }, { ...discovers(), ...more }, {}, settings)
  const bind = `${tier.ip(2)}:${tier.ports.site + 1}`
  const far = tier.muster('far', 2, {
    node: { tags: { role: 'balancer' } },
    cluster: { encrypt, join: [tier.gossip(1)] },
    balancer: { stats: false, frontends: { http: { bind, pool: 'web' } }, ...settings },
  })
  return { lb, far, encrypt, farSite: { site: `http://${bind}/` } }
}

const whyOf = async ({ socket }: TierAgent, what: string) =>
  buildWhyLines(await apiRequest(socket, 'GET /v1/why', { what }))
    .map(({ text }) => text)
    .join('\n')

test('each load balancer explains why a container gets no requests, and does not route its domain to another site', {
  tags: ['slow'],
}, async () => {
  await using tier = await Tier.open()
  const { lb, far, farSite } = twoBalancers(tier, {
    docker: { ...discovers().docker, exposed_by_default: true },
    services: tier.services('lb', 1),
  })
  const site = (name: string, options: string) => run(name, `-l muster.host=${name}.test ${options}`)
  site('notes', '')
  site('mail', '-p 127.0.9.9:3460:80')
  site('maps', '-p 3450:80 -l muster.port=3450')
  docker.docker(`run -d --init --name vpn -p 3470:80 ${IMAGE} sleep 600`)
  const feeds = "sh -c 'echo feeds >/index.html; exec httpd -f -h /'"
  docker.docker(
    `run -d --init --name feeds --network container:vpn -l muster.host=feeds.test -l muster.port=80 ${IMAGE} ${feeds}`,
  )
  const compose = '-l com.docker.compose.project=home -l com.docker.compose.service=wait'
  site('slow', `-p 80 ${compose} --health-cmd true --health-interval 10m`)
  site(
    'sick',
    "-p 80 --health-cmd 'echo database is gone; exit 1' --health-interval 1s --health-retries 1",
  )
  site('poll', "-p 80 --health-cmd 'pg_isready -q' --health-interval 10m")
  const router = (name: string, rule: string) => `-p 80 -l 'traefik.http.routers.${name}.rule=${rule}'`
  run(
    'vault',
    `${router('vault', 'Host(`vault.test`)')} -l traefik.http.routers.vault.middlewares=sso@file`,
  )
  run('wiki', router('wiki', 'Host(`wiki.test`) && !PathPrefix(`/index`)'))

  const everywhere = [
    /^container maps on lb .* 3450 is the published port.* Use 80\./,
    /^container sick on lb .* health check is failing: "database is gone"/,
    /^container poll on lb .* health check cannot run: .*pg_isready: not found/,
    /^container vault on lb gets no requests for vault.test: .*sso@file is not supported/,
  ]
  await untilAlerts(lb, ...everywhere)
  await untilAlerts(
    far,
    ...everywhere,
    /notes .* port 80 is not published/,
    /mail .* published on 127.0.9.9 only/,
  )
  for (const name of ['notes', 'mail']) await untilPage(tier, `${name}.test`, name)
  for (const name of ['notes', 'mail', 'maps', 'vault']) await untilPage(farSite, `${name}.test`, '503')
  for (const balancer of [tier, farSite]) {
    for (const name of ['feeds', 'slow', 'wiki']) await untilPage(balancer, `${name}.test`, name)
    for (const path of ['/index.html', '//index.html', '/%69ndex.html'])
      expect(await pageOf(balancer, 'wiki.test', path)).toBe('503')
    expect(await pageOf(balancer, 'wiki.test', '/%69ndex.html/%zz')).toBe('400')
  }

  for (const agent of [lb, far]) {
    expect(await whyOf(agent, 'maps')).toMatch(/^container maps on lb gets no requests for maps.test/)
    expect(await whyOf(agent, 'sick.test')).toMatch(
      /^pool sick.test has no server .* "database is gone"/s,
    )
    expect(await whyOf(agent, 'https://Vault.test/login')).toMatch(/^container vault on lb/)
    expect(await whyOf(agent, 'wait')).toMatch(/^slow /)
    const status = await agent.status()
    expect(
      sentencesIn(status).filter(alert => /vault|does not have that pool|site_/.test(alert)),
    ).toHaveLength(1)
  }
  const { pools, refusals = [] } = (await apiRequest(far.socket, 'GET /v1/report', {})).report
  const serversOf = (title: string) => pools.find(pool => pool.title === title)?.servers
  expect(serversOf('slow.test')).toMatchObject([
    {
      state: 'ready',
      container: {
        name: 'slow',
        host: 'lb',
        project: 'home',
        service: 'wait',
        image: `${IMAGE}:latest`,
      },
    },
  ])
  expect(serversOf('sick.test')).toMatchObject([{ state: 'out', container: { health: 'unhealthy' } }])
  expect(refusals.map(({ container, code }) => `${container.name} ${code}`).sort()).toEqual([
    'mail container-unpublished',
    'maps container-port-outer',
    'notes container-unpublished',
    'vault container-refused',
  ])
})

test('an empty default pool returns 404, weights apply on a quiet site, and no site is lost when the tags are full', {
  tags: ['slow'],
}, async () => {
  await using tier = await Tier.open()
  const { lb, far, farSite, encrypt } = twoBalancers(tier)
  run('heavy', '-p 80 -l muster.host=w.test -l muster.weight=19')
  run('light', '-p 80 -l muster.host=w.test')
  // Each domain gets its own pool, and needs a tag of 50 bytes.
  const names = Array.from({ length: 16 }, (_, at) => `a-rather-long-name-of-a-site-${at}.test`)
  run('many', `-p 80 -e VIRTUAL_HOST=${names.join()}`)
  for (const balancer of [tier, farSite]) {
    for (const name of names) await untilPage(balancer, name, 'many')
    await untilPage(balancer, 'w.test', 'light')
    const pages: string[] = []
    while (pages.length < 100) pages.push(await pageOf(balancer, 'w.test'))
    expect(pages.filter(page => page === 'heavy').length).toBeGreaterThan(85)
    expect(await pageOf(balancer, 'scanner.test')).toBe('404')
  }
  for (const agent of [lb, far])
    await eventually(
      async () => [
        sentencesIn(await agent.status()),
        (await apiRequest(agent.socket, 'GET /v1/summary')).summary?.status,
      ],
      found => JSON.stringify(found) === '[[],"ok"]',
    )
  docker.docker('stop -t 1 many')
  await eventually(
    () => whyOf(far, names.at(-1) ?? ''),
    sentence => sentence.includes('container many on lb gets no requests'),
  )
  tier.backend('web-3', 3, { cluster: { encrypt } })
  await eventually(
    () => pageOf(farSite, 'scanner.test'),
    page => !/^\d+$/.test(page),
  )
})

test('a load balancer reports when weights have no effect, and when it cannot query a host for its containers', {
  tags: ['slow'],
}, async () => {
  await using tier = await Tier.open()
  const { far } = twoBalancers(tier)
  run('heavy', '-p 80 -l muster.pool=web -l muster.weight=19')
  run('light', '-p 80 -l muster.pool=web')
  run('old', '-l muster.host=old.test')
  await untilAlerts(far, /^containers in pool web have different weights/, /^container old on lb/)

  const rule = `INPUT -d ${tier.ip(1)} -p tcp --dport 7947 -j REJECT --reject-with tcp-reset`.split(' ')
  execFileSync('iptables', ['-I', ...rule])
  try {
    run('late', '-p 80 -l muster.host=late.test')
    await untilAlerts(far, /^this agent cannot query lb, so it may not know about .* labels/)
    await expect(whyOf(far, 'late.test')).rejects.toThrow(
      /could be a new container: .* cannot query lb/,
    )
  } finally {
    execFileSync('iptables', ['-D', ...rule])
  }
  await eventually(
    () => whyOf(far, 'late.test'),
    sentence => sentence.startsWith('pool late.test has 1 of 1 server in rotation'),
  )
})
