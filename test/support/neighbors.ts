/**
 * Deploys two applications on two hosts, and tries a connection from every kind of source in one of them to
 * every kind of target (S74, S79). All programs are BusyBox.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { eventually } from '../harness/wait.ts'

export interface NeighborSite {
  /** The hosts' SSH destinations and cluster addresses. The first host is a load balancer. */
  readonly hosts: readonly { readonly destination: string; readonly ip: string }[]
  readonly ports: { readonly site: number; readonly gossip: number }
  /** The address at which clients reach the first host. */
  readonly publicIp: string
  /** The path of a static BusyBox on the hosts. Their Docker has the image `busybox`. */
  readonly busybox: string
  sh(index: number, script: string): Promise<string>
  deploy(application: string, services: object): Promise<unknown>
  muster(application: string, ...args: string[]): Promise<string>
}

const METADATA = '169.254.169.254'

/** Writes the tar archive for `docker import`. */
export function packBusyboxImage(path: string): void {
  const script = `mkdir -p "$0.d/bin" && cd "$0.d" && cp /bin/busybox bin && chroot . /bin/busybox --install -s /bin && tar -cf "$0" .`
  execFileSync('sh', ['-ec', script, path])
}

export async function checkEveryConnection(site: NeighborSite): Promise<void> {
  const { hosts, busybox } = site
  const serve = (port: string | number) => `${busybox} httpd -f -p ${port}`
  const perHost = (name: string, settings: object) =>
    Object.fromEntries(
      hosts.map(({ destination }, index) => [`${name}${index}`, { ...settings, hosts: [destination] }]),
    )
  const database = { image: 'busybox', command: 'httpd -f -p 80', port: 80 }
  for (const index of hosts.keys())
    await site.sh(
      index,
      `${busybox} ip addr add ${METADATA}/32 dev lo
      for port in ${METADATA}:8099 27017 5433; do ${busybox} httpd -h /etc/skel -p $port; done`,
    )
  await site.deploy('shop', {
    ...perHost('db', { ...database, ports: ['5432:80'] }),
    ...perHost('cache', { command: serve(6379), port: 6379 }),
    ...perHost('shared', { ...database, ports: ['31000:80'], shared_with: ['blog'] }),
    ...perHost('other', { ...database, ports: ['31001:80'], shared_with: ['wiki'] }),
    web: {
      command: `${serve(9090)} & ${serve('127.0.0.1:9091')} & exec ${serve('$PORT')}`,
      domains: '*',
      ready: { tcp: true },
    },
  })
  const expected: Record<string, boolean> = {}
  const targets: string[] = []
  const add = (name: string, address: string, isOpen: boolean) => {
    expected[name] = isOpen
    targets.push(`${name}=${address}`)
  }
  add('public-domain', `${site.publicIp}:${site.ports.site}`, true)
  add('metadata', `${METADATA}:8099`, false)
  add('neighbour-on-loopback', '127.0.0.1:9091', false)
  for (const [index, { ip }] of hosts.entries()) {
    const listPorts = () =>
      site.sh(index, `pgrep -au muster-shop | sed -n 's/.*httpd -f -p \\(2[0-9]*\\)$/\\1/p'`)
    const web = (await listPorts()).trim()
    const inspect = `docker inspect -f '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' $(docker ps -qf name=shop_db)`
    add(`neighbour-container-${index}`, `${(await site.sh(index, inspect)).trim()}:80`, false)
    add(`own-database-${index}`, `\${DB${index}_SERVICE_HOST}:\${DB${index}_SERVICE_PORT}`, true)
    add(`neighbour-database-${index}`, `${ip}:5432`, false)
    add(`neighbour-process-${index}`, `${ip}:6379`, false)
    add(`neighbour-web-${index}`, `${ip}:${web}`, false)
    add(`neighbour-unlisted-port-${index}`, `${ip}:9090`, false)
    add(`shared-${index}`, `${ip}:31000`, true)
    add(`shared-with-another-${index}`, `${ip}:31001`, false)
    add(`gossip-${index}`, `${ip}:${site.ports.gossip}`, false)
    add(`agent-${index}`, `${ip}:${site.ports.gossip + 1}`, false)
    add(`program-${index}`, `${ip}:5433`, true)
    add(`program-in-range-${index}`, `${ip}:27017`, true)
  }
  // Root belongs to no application, so it shows that something listens at each closed port.
  const closed = targets.filter(
    each => !expected[each.split('=')[0] ?? ''] && !each.includes('container-1'),
  )
  assert.doesNotMatch(
    await site.sh(0, `TARGETS='${closed.join(' ')}'; ${probe(busybox, 'root')}`),
    /=false/,
  )

  const env = { TARGETS: targets.join(' ') }
  const asContainer = (script: string) => ({ image: 'busybox', command: ['sh', '-c', script], env })
  const ownPort = `${serve('127.0.0.1:$((PORT + 15000))')} & until ${busybox} nc 127.0.0.1 $((PORT + 15000)) -e true; do sleep 0.1; done`
  // A deploy starts all new containers of pulled images together, so a database may come up later.
  const databases = `for each in $TARGETS; do case $each in own-*) until nc $(echo $each | cut -d= -f2 | tr : ' ') -e true; do sleep 0.1; done; esac; done`
  const never = { schedule: '0 0 1 1 *' }
  await site.deploy('blog', {
    ...perHost('db', { ...database, volumes: ['db:/data'] }),
    ...perHost('process', {
      build: `(${probe(busybox, 'build')}) >built`,
      command: `${ownPort}; cat built; ${probe(busybox, 'process')}; exec ${serve('$PORT')}`,
      port: 'auto',
      ready: { tcp: true },
      env,
    }),
    ...perHost(
      'container',
      asContainer(`${databases}; ${probe('busybox', 'container')}; exec sleep 3600`),
    ),
    ...perHost('job', { ...never, command: probe(busybox, 'job'), env }),
    ...perHost('container-job', { ...never, ...asContainer(probe('busybox', 'container-job')) }),
  })
  let tried = 0
  for (const index of hosts.keys())
    for (const source of ['process', 'build', 'container', 'job', 'container-job']) {
      if (source.endsWith('job')) await site.muster('blog', 'run', `${source}${index}`)
      const service = `${source === 'build' ? 'process' : source}${index}`
      const result = new RegExp(`probe ${source}: (.*) end`)
      const logs = await eventually(
        () => site.muster('blog', 'logs', service),
        text => result.test(text),
      )
      const pairs = (result.exec(logs)?.[1] ?? '').split(' ')
      const wanted = Object.entries(expected).map(pair => pair.join('='))
      const wrong = wanted.filter(pair => !pairs.includes(pair))
      assert.deepEqual(wrong, [], `${source}${index} should have seen ${wrong.join(' ')}:\n${logs}`)
      tried += pairs.length
    }
  console.log(`tried ${tried} connections`)
  await eventually(
    () => site.muster('blog', 'why'),
    output => /blog on \S+ tried to connect to .*shared_with: \[blog\]/s.test(output),
  )
}

/** A script that tries each of `$TARGETS`, and prints one line with the results. */
function probe(busybox: string, source: string): string {
  return `echo "probe ${source}:" $(for each in $TARGETS; do (name=$(echo $each | cut -d= -f1); address=$(echo $each | cut -d= -f2 | tr : ' '); if ${busybox} nc -w 20 $address -e true; then echo $name=true; else echo $name=false; fi) & done; wait) end`
}
