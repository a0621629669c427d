/**
 * Checks that a release is built once and never changes, and that a rollback always works. The deploys
 * use real SSH, to hosts whose agents are already running.
 */
import { randomBytes } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { acceptOptionsIn } from '../../support/accepting.ts'
import { DeployTier } from '../../harness/deploy-tier.ts'
import { get } from '../../../src/sandbox/drivers/get.ts'
import { askMany, loadOn, verdictOn } from '../../harness/tier.ts'
import { eventually, until } from '../../harness/wait.ts'

const SLOW = { tags: 'slow' } as const
/**
 * A build command that, like Next.js, puts a random ID in each build. In the file `BUILDER`, it records
 * its user, nice value, OOM score adjustment and the files in its home directory.
 */
const BUILD = `node app.js build && head -c 8 /dev/urandom | od -An -tx8 >BUILD_ID &&
  echo {} >assets/.manifest-$(cat version).json && head -c 2000000 /dev/zero | openssl enc -aes-128-ctr -K 0 -iv 0 >large 2>/dev/null &&
  echo $(id -un) $(nice) $(cat /proc/self/oom_score_adj) $(find ~ -type f) >BUILDER`.replaceAll(
  '\n',
  '',
)

function configure(fleet: DeployTier, hosts: number[], web: object = {}): void {
  const env = { ...fleet.env, SECRET: '${SHOP_SECRET:-none}' }
  const settings = { build: BUILD, command: 'node app.js', domains: '*', assets: 'assets', env }
  fleet.configure('shop', hosts, { web: { ...settings, ...web } })
}

/**
 * Runs `muster deploy` or `muster rollback`, checks that it exits with `status`, and returns its
 * output.
 */
async function muster(fleet: DeployTier, args: string[], status = 0, secret = 'first-secret') {
  const ended = await fleet.muster('shop', [...args, '--canary-time', '0'], { SHOP_SECRET: secret })
  expect(ended.status, ended.output).toBe(status)
  return ended.output
}

async function deploy(fleet: DeployTier, version: string, status = 0) {
  fleet.commit('shop', version)
  return await muster(fleet, ['deploy', '--verbose'], status)
}

/** Runs a shell script as the application on `host`, and returns its output. */
async function asApplication(fleet: DeployTier, host: number, script: string) {
  const words = ['run', 'web', '--host', fleet.tier.ip(host), '--', 'sh', '-c', script]
  return (await fleet.muster('shop', words)).output.replace('application shop\n', '').trim()
}

function untilServes(fleet: DeployTier, version: string) {
  return eventually(
    () => askMany(fleet.tier.site),
    names => names.join() === version,
  )
}

function folderOn(fleet: DeployTier, host: number, path: string): string {
  return join(fleet.agent(host).directory, 's/apps/shop', path)
}

test(
  'one host builds a release, all hosts run identical files, and a rollback also reaches hosts that were added later',
  SLOW,
  async () => {
    await using fleet = await DeployTier.open([1, 2, 3])
    const buildIds = async (...hosts: number[]) =>
      new Set(await Promise.all(hosts.map(host => asApplication(fleet, host, 'cat BUILD_ID'))))
    configure(fleet, [1, 2], { assets: undefined })
    const first = await deploy(fleet, 'v1')
    expect(first.match(/^\S+ +built in/gm)).toEqual([`${fleet.tier.ip(2)}  built in`])
    const firstIds = await buildIds(1, 2)
    expect(firstIds.size).toBe(1)
    expect(await asApplication(fleet, 1, 'cat BUILDER')).toMatch(/^mbuild-shop 1\d 1000$/)

    await using load = loadOn(fleet.tier)
    expect(first).toMatch(/sent [\d.]+ MiB/)
    configure(fleet, [1, 2])
    expect(await deploy(fleet, 'v2')).not.toMatch(/sent [\d.]+ MiB/)
    expect(await asApplication(fleet, 1, 'ls assets')).toBe('v1.js\nv2.js')
    await deploy(fleet, 'v3-crash', 1)
    await deploy(fleet, 'v4')
    configure(fleet, [1, 2, 3])
    expect(await muster(fleet, ['deploy'])).not.toContain('built in')
    expect((await buildIds(1, 2, 3)).size).toBe(1)
    expect(await asApplication(fleet, 3, 'ls -A assets')).toBe('.manifest-v4.json\nv2.js\nv4.js')

    expect(await muster(fleet, ['rollback'])).toMatch(
      /^application shop\nrolling back to release \w{12} /,
    )
    await untilServes(fleet, 'v2')
    expect(await asApplication(fleet, 3, 'cat version')).toBe('v2')
    expect(await verdictOn(fleet.tier, load)).toMatchObject({ lost: 0, doubled: 0 })

    // The host that built the releases dies, and is removed from `muster.yaml`.
    await fleet.machines.cutPower(2)
    configure(fleet, [1, 3])
    await muster(fleet, ['rollback'])
    await untilServes(fleet, 'v1')
    expect(await buildIds(1, 3)).toEqual(firstIds)
  },
)

/**
 * A script that acts as an intruder. It modifies everything it can reach, and leaves a background
 * process that keeps doing so and collects secrets.
 */
const INTRUDER = `cat >"$DATA_DIR/intruder.sh" <<'END'
while :; do
  for folder in . /run/state/apps/shop/*/app /run/state/apps/shop/*/*/files /proc/[0-9]*/cwd; do
    [ ! -e "$folder/version" ] || echo planted >"$folder/assets/planted.js"
  done
  cat /proc/[0-9]*/environ | tr '\\0' '\\n' | grep ^SECRET= >>"$DATA_DIR/loot"
  sleep 0.1
done
END
echo hacked >version; echo x >~/.npmrc; echo x >"$TMPDIR/x"; echo rows >shop.sqlite3; mkdir uploads; echo x >uploads/a
setsid sh "$DATA_DIR/intruder.sh" >/dev/null 2>&1 </dev/null & sleep 1`

test.for(['an overlay', 'a copy'])(
  "files that an application writes to %s survive a reboot, but don't carry over into a deploy or a rollback",
  SLOW,
  async kind => {
    await using fleet = await DeployTier.open([1, 2])
    const host = (script: string) => fleet.machines.processes(1).exec('sh', '-c', script)
    const isIntruderAlive = async () => (await host('pgrep -c -f "intruder[.]sh" || :')).trim() !== '0'
    const planted = 'cat version; ls assets/planted.js ~/.npmrc "$TMPDIR/x" 2>/dev/null'
    configure(fleet, [1, 2])
    await deploy(fleet, 'v0')
    // Force Muster to use a copy by putting the layers on an overlay, as in a container. An overlay
    // can't be created on top of another overlay.
    const nest = `cd /run/state && mkdir -p up work && mount -t overlay overlay apps/shop/layers \
      -o lowerdir=/run/state/apps/shop/layers,upperdir=/run/state/up,workdir=/run/state/work`
    if (kind === 'a copy') await host(nest)
    await deploy(fleet, 'v1')
    const devices = await asApplication(fleet, 1, 'stat -c %d . .. | uniq | wc -l')
    expect(devices).toBe(kind === 'a copy' ? '1' : '2')
    if (kind === 'an overlay') {
      await asApplication(fleet, 1, 'echo kept >note')
      await fleet.machines.cutPower(1)
      await fleet.boot(1)
      await untilServes(fleet, 'v1')
      expect(await asApplication(fleet, 1, 'cat note')).toBe('kept')
    }

    await asApplication(fleet, 1, INTRUDER)
    expect(await asApplication(fleet, 1, planted)).toMatch(/^hacked.*npmrc\n.*x\nassets.planted.js$/s)
    const refusal = await muster(fleet, ['deploy'], 2, 'second-secret')
    expect(refusal).toContain("outside the application's volumes")
    await muster(fleet, ['deploy', ...acceptOptionsIn(refusal)], 0, 'second-secret')
    expect(await asApplication(fleet, 1, planted)).toBe('v1')
    expect(await asApplication(fleet, 1, 'cat BUILDER')).not.toContain('npmrc')
    await until(async () => !(await isIntruderAlive()))

    await asApplication(fleet, 1, INTRUDER)
    await muster(fleet, ['rollback', ...acceptOptionsIn(await muster(fleet, ['rollback'], 2))])
    // The intruder can briefly outlive a deploy. In that case, the next deploy sets its layer aside.
    expect(
      await host('cat /run/state/apps/shop/volumes/snapshots/*/files/code/shop.sqlite3'),
    ).toContain('rows\n')
    expect(await asApplication(fleet, 1, planted)).toBe('v1')
    await untilServes(fleet, 'v1')

    await asApplication(fleet, 1, INTRUDER)
    const stray = await asApplication(fleet, 1, 'mktemp -p /var/tmp')
    await muster(fleet, ['deploy', '--clean'], 0, 'third-secret')
    expect(await isIntruderAlive()).toBe(false)
    expect(await asApplication(fleet, 1, `${planted}; ls ${stray} 2>/dev/null`)).toBe('v1')
    expect(JSON.parse((await get(fleet.tier.site)).body)).toEqual({
      version: 'v1',
      secret: 'third-secret',
    })
    expect(readFileSync(folderOn(fleet, 1, 'data/loot'), 'utf8')).not.toContain('third')
    expect(await muster(fleet, ['deploy'], 0, 'third-secret')).toContain('nothing to do')
  },
)

test('a failed upload or build leaves no files behind, and never fills the disk', SLOW, async () => {
  await using fleet = await DeployTier.open([1])
  const host = (script: string) => fleet.machines.processes(1).exec('sh', '-c', script)
  await host(
    'mkdir -m 711 /run/state/apps && mount -t tmpfs -o size=60m,mode=711 tmpfs /run/state/apps',
  )
  const files = () => host('cd /run/state/apps/shop && ls trees; du -sm . | cut -f 1')
  configure(fleet, [1], { build: 'node app.js build' })
  await deploy(fleet, 'v1')
  const before = await files()

  configure(fleet, [1], { build: 'echo error: no such type; exit 1' })
  for (const version of ['v2', 'v3']) {
    const output = await deploy(fleet, version, 1)
    expect(output).toContain('no such type')
    expect(output).not.toContain('to continue where it stopped')
  }
  configure(fleet, [1], {
    build: 'while :; do head -c 1000000 /dev/zero >>large || exit; sleep 0.05; done',
  })
  expect(await deploy(fleet, 'v4', 1)).toContain('the disk is too full')
  writeFileSync(join(fleet.folderOf('shop'), 'video'), randomBytes(58 * 2 ** 20))
  expect(await deploy(fleet, 'v5', 1)).toContain('the disk is too full')

  expect(await files()).toBe(before)
  await untilServes(fleet, 'v1')
})
