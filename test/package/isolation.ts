/**
 * Runs resource-hungry and compromised applications next to a well-behaved one, on booted hosts. Each
 * check looks at what clients and intruders actually get. A failed check doesn't stop the others.
 * isolation.sh creates the network.
 */
import assert from 'node:assert/strict'
import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createServer, request } from 'node:http'
import { text } from 'node:stream/consumers'
import { Host } from '../booted/host.ts'
import { commit, folderOf, muster, setUpLaptop, upgradeMuster } from '../booted/laptop.ts'
import { FILES, sh } from '../booted/shell.ts'
import { eventually, until } from '../harness/wait.ts'

const APT = 'apt-get install -qq -y --no-install-recommends'
const METADATA = '169.254.169.254'
const NOTIFY = { notify: 'cat >>/run/notified; echo >>/run/notified' }
const ROLES = ['memory', 'threads', 'forks', 'spin', 'shm']

const scenarios = { greedy, hacked, containers, disk, programs }
const wanted = process.argv.slice(2)
const failed: string[] = []
let host: Host
let versions = 0

await setUpLaptop()
for (const port of [53, 80])
  createServer((_, response) => response.end('cloud-key'))
    .listen(port, METADATA)
    .unref()
for (const [name, scenario] of Object.entries(scenarios)) {
  if (wanted.length > 0 && !wanted.includes(name)) continue
  await check(`the scenario "${name}" ends`, scenario)
}
assert.deepEqual(failed, [])
console.log('muster: the applications are kept apart')

async function greedy(): Promise<void> {
  await using _ = await boot(11, { disk: 'shared', variables: 'BOOT_MEMORY=1536M BOOT_TASKS=1500' })
  await deploy('shop', { web: web('shop') }, NOTIFY)
  // systemd nests slices at each dash, so these names could put their slices inside the shop's slice.
  await Promise.all(ROLES.map(role => deploy(`shop-${role}`, { worker: worker(role) })))
  const agent = await host.sh('systemctl show -p MainPID muster')
  await withoutLoss('the shop loses no request beside five greedy applications', async () => {
    writeFileSync(`${FILES}/greedy`, '')
    const told = {
      memory: 'of memory',
      shm: 'of memory',
      threads: 'process limit',
      forks: 'process limit',
    }
    await Promise.all(
      Object.entries(told).map(([role, words]) =>
        check(`notify names shop-${role}`, () => untilNotified(`shop-${role}`, words)),
      ),
    )
    await check('the shop gets more CPU time than its one thread among 17 would', async () => {
      const pids = await host.sh("pgrep -f 'app.py (spin|web)$'")
      for (const pid of pids.split('\n')) await host.sh(`taskset -apc 0 ${pid}`)
      const spun = () => cpuSecondsOf('app.py spin$')
      const before = await spun()
      await hack('shop', "python3 -c 'import time\nwhile time.process_time() < 2: pass'")
      const ratio = ((await spun()) - before) / 2
      console.log(`16 threads got ${ratio.toFixed(1)} times the CPU time of one`)
      assert(ratio < 4)
    })
    await check('the shop restarts after a crash', async () => {
      const before = await hack('shop', 'echo $PPID')
      await host.sh(`kill -KILL ${before}`)
      await eventually(
        () => hack('shop', 'echo $PPID'),
        pid => pid !== before,
      )
    })
    await check('no agent has ended', async () =>
      assert.equal(await host.sh('systemctl show -p MainPID muster'), agent),
    )
    await check('a deploy with a build repairs the application that forks', async () => {
      await deploy('shop-forks', { worker: { ...worker('idle'), build: 'ls | cat' } })
      await until(async () => (await host.run('pgrep -x perl')).status === 1)
    })
  })
  await check('--clean works while three instances have all tasks of the slice', async () => {
    const services = Object.fromEntries(
      ['a', 'b', 'c'].map(name => [name, { ...worker('forks'), build: 'ls | cat' }]),
    )
    rmSync(`${FILES}/greedy`)
    await deploy('shop-forks', services)
    writeFileSync(`${FILES}/greedy`, '')
    await until(async () => Number(await host.sh('pgrep -cx perl')) > 520)
    rmSync(`${FILES}/greedy`)
    await type('shop-forks', 'deploy', '--clean', '--canary-time=0')
    assert.equal((await host.run('pgrep -cx perl')).output, '0')
  })
  await check('cpus and pids_limit limit a process', async () => {
    await deploy('shop-forks', { worker: worker('idle') })
    writeFileSync(`${FILES}/greedy`, '')
    await deploy('shop-spin', { worker: { ...worker('spin'), cpus: 0.1, pids_limit: 20 } })
    const startMs = performance.now()
    const before = await cpuSecondsOf('app.py spin$')
    await eventually(
      () => cpuSecondsOf('app.py spin$'),
      seconds => seconds > before + 0.5,
    )
    assert(performance.now() - startMs > 4_000)
    assert.match(await host.sh("systemctl show -p TasksMax 'muster-shop-spin_worker*'"), /=20$/)
  })
}

async function hacked(): Promise<void> {
  await using _ = await boot(12)
  await host.sh(
    `${APT} dbus php-common; install -D -m 644 /etc/hostname /home/ada/notes; mkdir -m 1777 /srv/open`,
  )
  const connect = (port: number) =>
    `python3 -c "import urllib.request as r; print(r.urlopen('http://${METADATA}:${port}').read())" 2>&1 | tail -n 1`
  const folders = '/tmp /var/tmp /dev/shm /run/lock /var/lib/php/sessions /srv/open'
  const plant = (word: string) => `for each in ${folders}; do echo ${word} | tee $each/${word}; done`
  const look = `cat /proc/[0-9]*/cmdline; systemctl status; cat $(printf '%s/shop-file ' ${folders}); ls -R /home; ipcs -m; ${connect(80)}`
  const loot = /shop-token|^shop-file|^notes| 4343  |cloud-key/m
  await deploy(
    'shop',
    {
      web: { ...web('shop'), command: 'python3 app.py web shop-token', build: `${connect(80)} >seen` },
    },
    NOTIFY,
  )
  await check("a host's first build cannot reach the metadata service", async () =>
    assert.match(await hack('shop', 'cat seen'), /refused/),
  )
  await hack('shop', `${plant('shop-file')}; ipcmk -M 4343`)
  const remember =
    'mkdir -p ~/.npm/_cacache; cat ~/.npmrc ~/.npm/_cacache/a /tmp/a >kept; echo setting | tee ~/.npmrc /tmp/a; echo cache >~/.npm/_cacache/a'
  const blog = { ...web('blog'), build: `(${look}) >seen 2>&1; ${remember}; setsid sleep 4242 &` }
  await deploy('blog', { web: blog })
  await check('a process sees nothing of its neighbour, of homes or of the cloud', async () =>
    assert.doesNotMatch(await hack('blog', look), loot),
  )
  await check('nor does a build', async () => assert.doesNotMatch(await hack('blog', 'cat seen'), loot))
  await check('nor does muster run', async () =>
    assert.doesNotMatch(await type('blog', 'run', 'web', '--', 'sh', '-c', look), loot),
  )
  await check('DNS at the metadata address works', async () =>
    assert.match(await hack('blog', connect(53)), /cloud-key/),
  )
  await check('doctor names the refusal and the setting', async () =>
    assert.match((await muster('blog', 'doctor')).output, /blog or its build.*cloud_metadata: true/),
  )
  await check('a daemon without the mark and the files of its instance ends with it', async () => {
    const pid = await hack('blog', 'setsid prlimit --locks=1 sleep 4242 >/dev/null 2>&1 & echo $PPID')
    await host.sh(`kill -KILL ${pid}`)
    await eventually(() => ask('blog'), Boolean)
    assert.equal((await host.run("pgrep -afx 'sleep 4242'")).output, '')
  })
  await hack('blog', plant('blog-file'))
  await check('a build keeps only caches, and only for the same dependencies', async () => {
    await deploy('blog', { web: blog })
    assert.equal(await hack('blog', 'cat kept'), 'cache')
    writeFileSync(`${folderOf('blog')}/go.sum`, 'another')
    await deploy('blog', { web: { ...blog, cloud_metadata: true, client_limits: false } })
    assert.equal(await hack('blog', 'cat kept'), '')
  })
  await check('cloud_metadata opens the address for one application and its build', async () => {
    for (const script of ['cat seen', connect(80)])
      assert.match(await hack('blog', script), /cloud-key/)
    assert.match(await hack('shop', connect(80)), /refused/)
  })
  await check(
    'sessions of PHP outlast a deploy, and --clean leaves files only in a snapshot',
    async () => {
      assert.equal(await hack('blog', 'cat /var/lib/php/sessions/blog-file'), 'blog-file')
      await type('blog', 'deploy', '--clean', '--canary-time=0')
      const found = await host.sh('find /var /tmp /run /dev /srv -name blog-file')
      assert.match(
        found,
        /^\/var\/lib\/muster\/apps\/blog\/volumes\/snapshots\/\w+\/files\/tmp\/blog-file$/,
      )
      assert.match(await hack('blog', `cat ${found} 2>&1`), /No such file|Permission denied/)
    },
  )
  await check('/dev/shm has a size, and notify names who fills it', async () => {
    // Shrink /dev/shm before filling it, because a quarter of this machine's memory is too much for a
    // test.
    assert.match(await hack('blog', 'grep /dev/shm /proc/mounts | tail -n 1'), /size=/)
    await host.sh(`nsenter -m -t ${await hack('blog', 'echo $PPID')} mount -o remount,size=8m /dev/shm`)
    await hack('blog', 'head -c 9M /dev/zero >/dev/shm/large')
    assert.equal(await hack('shop', 'echo room | tee /dev/shm/small'), 'room')
    await untilNotified('blog', '/dev/shm')
  })
  await withoutLoss('services survive a killed agent and an upgrade', async () => {
    const pid = await hack('shop', 'echo $PPID')
    await host.sh('systemctl kill -s KILL --kill-who=main muster')
    await eventually(() => host.sh('muster members'), Boolean)
    upgradeMuster()
    await type('blog', 'deploy')
    assert.equal(await hack('shop', 'echo $PPID'), pid)
  })
  await check('a shutdown lets an open request end', async () => {
    const open = hack('shop', 'sleep 4.242; echo done').catch(String)
    await eventually(() => host.sh("pgrep -fx 'sleep 4.242'"), Boolean)
    await host.powerOff()
    assert.equal(await open, 'done')
  })
}

async function containers(): Promise<void> {
  await using _ = await boot(13, { disk: '3g', variables: 'BOOT_CONTAINERS=yes' })
  await sh(`sh test/package/deploy/make-image.sh postgresql >${FILES}/postgres.tar`)
  await host.sh(`mkdir /var/lib/docker; mount -t tmpfs tmpfs /var/lib/docker; ${APT} docker.io
    docker import ${readFileSync('test/package/deploy/postgres.options', 'utf8').trim()} /mnt/postgres.tar postgres:15`)
  await deploy('blog', { web: web('blog') })
  const db = {
    image: 'postgres:15',
    port: 5432,
    volumes: ['db:/var/lib/postgresql/data'],
    env: { POSTGRES_PASSWORD: 'secret' },
  }
  await deploy('shop', { db })
  const database = () => host.sh('pgrep -ox -u 999 postgres')
  const pid = await database()
  await check('a container is in the slice of its application', async () =>
    assert.match(await host.sh(`cat /proc/${pid}/cgroup`), /muster.slice\/muster-shop.slice\/docker/),
  )
  await check('root in a container cannot send ARP, also by muster run', async () => {
    const script = 'socket S, 17, 3, 0 or print $!'
    assert.match(await host.sh(`docker exec $(docker ps -q) perl -e '${script}'`), /not permitted/)
    assert.match(await type('shop', 'run', 'db', '--', 'perl', '-e', script), /not permitted/)
  })
  await check("the first application cannot signal a neighbour's database", async () =>
    assert.match(await hack('blog', `kill -0 ${pid}`), /not permitted/),
  )
  await check("--clean kills no neighbour's database", async () => {
    await type('blog', 'deploy', '--clean', '--canary-time=0')
    assert.equal(await database(), pid)
  })
  await check('--clean gives its own database a new container, with the same rows', async () => {
    const query = (sql: string) => host.sh(`docker exec -u postgres $(docker ps -q) psql -Atc '${sql}'`)
    await query('create table orders as select 42')
    const container = await host.sh('docker ps -q')
    await type('shop', 'deploy', '--clean', '--canary-time=0')
    assert.notEqual(await host.sh('docker ps -q'), container)
    assert.equal(await eventually(() => query('table orders'), Boolean), '42')
  })
}

async function disk(): Promise<void> {
  await using _ = await boot(14, { disk: '1500m' })
  const blog = { web: { ...web('blog'), build: 'head -c 2M /dev/urandom >built' } }
  await deploy('shop', { web: web('shop') }, NOTIFY)
  await deploy('blog', blog)
  await check('a warning comes before the disk is full, and names the application', async () => {
    await hack(
      'blog',
      'cd $TMPDIR; fallocate -l $(($(df -m --output=avail . | tail -n 1) - 100))M large',
    )
    await untilNotified('nearly full', 'consumers are blog')
  })
  const fill = () => hack('blog', 'cat /dev/zero >>$TMPDIR/large')
  await check('a deploy and a rollback work on a full disk', async () => {
    const before = await ask('shop')
    await fill()
    await deploy('shop', { web: web('shop') }, NOTIFY)
    assert.notEqual(await ask('shop'), before)
    await fill()
    await type('shop', 'rollback', '--canary-time=0')
    assert.equal(await ask('shop'), before)
  })
  await check('--clean works while the intruder takes each free byte', async () => {
    await fill()
    await hack(
      'blog',
      "setsid sh -c 'while :; do cat /dev/zero >>$DATA_DIR/large; sleep 0.01; done' >/dev/null 2>&1 &",
    )
    await type('blog', 'deploy', '--clean', '--canary-time=0')
    assert.equal(
      await hack('shop', 'head -c 100M /dev/zero >$DATA_DIR/orders && echo written'),
      'written',
    )
  })
  await check('--clean works without a free inode', async () => {
    await sh(
      `mount -o remount,nr_inodes=$(($(df --output=iused ${host.disk} | tail -n 1) + 1000)) ${host.disk}`,
    )
    assert.match(
      await hack('blog', 'cd $DATA_DIR; seq 2000 | xargs touch 2>&1 | tail -n 1'),
      /No space/,
    )
    await type('blog', 'deploy', '--clean', '--canary-time=0')
  })
}

async function programs(): Promise<void> {
  await using _ = await boot(15, { disk: '3g' })
  await host.sh(`${APT} chromium imagemagick default-jdk-headless`)
  await deploy('shop', { web: web('shop') })
  const java =
    'class A { public static void main(String[] a) throws Exception { java.io.File.createTempFile("abc", ""); System.out.println(6 * 7); } }'
  const scripts = {
    Chromium: `chromium --headless --screenshot=/tmp/page.png --window-size=800,600 'data:text/html,a' && identify /tmp/page.png | grep -q 800x && echo 42`,
    ImageMagick:
      "convert -limit memory 1MiB -size 2000x2000 gradient: -resize 42 /tmp/a.png && identify -format '%w' /tmp/a.png",
    Java: `echo '${java}' >A.java && java A.java`,
  }
  for (const [name, script] of Object.entries(scripts))
    await check(`${name} works with no setting`, async () =>
      assert.match(await hack('shop', script), /^42$/m),
    )
}

async function check(title: string, run: () => Promise<unknown>): Promise<void> {
  const failure = await run().then(() => undefined, String)
  if (failure !== undefined) failed.push(title)
  const seconds = Math.round(performance.now() / 1_000)
  console.log(
    `[${seconds} s] ${failure ? `FAILED: ${title}\n${failure.slice(0, 3_000)}` : `ok: ${title}`}`,
  )
}

/** Boots a new host, and makes it the host that all functions in this file use. */
async function boot(
  number: number,
  options?: ConstructorParameters<typeof Host>[2],
): Promise<AsyncDisposable> {
  host = new Host(`host-${number}`, number, options)
  await sh(`rm -rf ${folderOf('shop')} ${folderOf('blog')}`)
  await fetch('http://127.0.0.1:8055/set-default-ipv4', {
    method: 'POST',
    body: JSON.stringify({ ip: host.ip }),
  })
  await host.setUp()
  await host.sh(`${APT} python3`)
  return { [Symbol.asyncDispose]: () => host.destroy() }
}

function web(name: string) {
  return { command: 'python3 app.py web', domains: `http://${name}.example.org` }
}

function worker(role: string) {
  return { command: `python3 app.py ${role}`, host_paths: '/mnt' }
}

async function deploy(name: string, services: object, more = {}): Promise<void> {
  await sh(`git init -q ${folderOf(name)}; cp test/package/isolation/app.py ${folderOf(name)}`)
  writeFileSync(
    `${folderOf(name)}/muster.yaml`,
    JSON.stringify({ name, hosts: [`root@${host.ip}`], services, ...more }),
  )
  await commit(name, `v${++versions}`)
  await type(name, 'deploy', '--canary-time=0')
}

async function type(name: string, ...args: string[]): Promise<string> {
  const { status, output } = await muster(name, ...args)
  assert.equal(status, 0, `muster ${args.join(' ')}:\n${output}`)
  // Without a canary check, a deploy finishes before the old server has exited.
  await until(
    async () =>
      !(Number((await host.run(`pgrep -cu muster-${name} -f '^python3 app.py web'`)).output) > 1),
  )
  return output
}

/** Runs a shell script through the application's deliberate remote code execution vulnerability. */
function hack(name: string, script: string): Promise<string> {
  return ask(name, 'POST', script)
}

/** Sends a request to an application, and returns the body. @throws unless the status is 200 */
function ask(name: string, method = 'GET', body?: string): Promise<string> {
  const options = { host: host.ip, headers: { host: `${name}.example.org` }, method, agent: false }
  return new Promise((resolve, reject) => {
    request({ ...options, signal: AbortSignal.timeout(60_000) }, response => {
      if (response.statusCode !== 200) reject(new Error(`status ${response.statusCode}`))
      text(response).then(all => resolve(all.trim()), reject)
    })
      .on('error', reject)
      .end(body)
  })
}

/** Sends the shop ten requests per second while `meanwhile` runs, and checks that none is lost. */
function withoutLoss(title: string, meanwhile: () => Promise<void>): Promise<void> {
  return check(title, async () => {
    const visits: Promise<string>[] = []
    const timer = setInterval(() => visits.push(ask('shop').catch(String)), 100)
    await meanwhile().finally(() => clearInterval(timer))
    const lost = (await Promise.all(visits)).filter(body => !/^v\d+$/.test(body))
    console.log(`${lost.length} of ${visits.length} requests were lost`)
    assert.deepEqual([...new Set(lost)], [])
  })
}

/** Waits until `notify` has received an alert that contains all of these words. */
async function untilNotified(...words: string[]): Promise<void> {
  const read = () =>
    readFileSync(`${host.root}/run/notified`, 'utf8')
      .split('\n')
      .filter(Boolean)
      .flatMap(line => JSON.parse(line).firing as { summary: string; description: string }[])
      .map(({ summary, description }) => `${summary}: ${description}`)
  const fits = (alert: string) => words.every(word => alert.includes(word))
  console.log((await eventually(read, alerts => alerts.some(fits))).find(fits))
}

async function cpuSecondsOf(pattern: string): Promise<number> {
  return Number(await host.sh(`awk '{ print ($14 + $15) / 100 }' /proc/$(pgrep -nf '${pattern}')/stat`))
}
