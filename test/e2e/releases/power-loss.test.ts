/**
 * Cuts the power of both hosts during and just after each command that changes data (S72). The hosts' state is
 * on disks that drop whatever wasn't synced.
 * @module-tag slow
 */
import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { DeployTier } from '../../harness/deploy-tier.ts'
import { PowerDisk } from '../../harness/power-disk.ts'
import { eventually } from '../../harness/wait.ts'
import { folderWith } from '../../support/folder-with.ts'
import { shellIn } from '../../support/volume-host.ts'

const HOSTS = [1, 2]
const SERVER = `const fs = require('fs')
const read = path => (fs.existsSync(path) ? fs.readFileSync(path, 'utf8') : '')
require('http').createServer((_, response) => response.end(read('version') + ' ' + read('uploads/page'))).listen(process.env.PORT)`
const DEPLOY = ['deploy', '--canary-time', '0']

let fleet: DeployTier
let disks: PowerDisk[] = []

beforeAll(async () => {
  fleet = await DeployTier.open(HOSTS)
  for (const host of HOSTS) await fleet.machines.cutPower(host)
  disks = HOSTS.map(host => new PowerDisk(stateOf(host), `${fleet.tier.directory}/disk-${host}`))
  for (const host of HOSTS) await fleet.boot(host)
  const web = {
    command: 'node server.js',
    data: ['uploads'],
    domains: '*',
    hosts: fleet.destination(2),
  }
  fleet.configure('wiki', HOSTS, { web })
  writeFileSync(`${fleet.folderOf('wiki')}/server.js`, SERVER)
})
afterAll(async () => {
  for (const disk of disks) disk[Symbol.dispose]()
  await fleet[Symbol.asyncDispose]()
})

const stateOf = (host: number) => `${fleet.tier.directory}/host-${host}/s`
const write = (text: string) =>
  shellIn(`${stateOf(2)}/apps/wiki/data/uploads`)(`printf ${text} >page; sync page . ..`)
const untilSiteSays = (wanted: RegExp) =>
  eventually(
    () =>
      fetch(fleet.tier.site, { signal: AbortSignal.timeout(2_000) }).then(response => response.text()),
    text => wanted.test(text),
    200,
    60_000,
  )

async function muster(...args: string[]): Promise<string> {
  const { status, output } = await fleet.muster('wiki', args)
  expect(status, output).toBe(0)
  return output
}

async function cutPowerAndBoot(command?: {
  killAndWait(signal: 'SIGKILL'): Promise<unknown>
}): Promise<void> {
  for (const disk of disks) disk.cutPower()
  for (const host of HOSTS) await fleet.machines.cutPower(host)
  await command?.killAndWait('SIGKILL')
  for (const disk of disks) disk.boot()
  for (const host of HOSTS) await fleet.boot(host)
}

/** Starts a command, and cuts the power as soon as a script succeeds in the state of the host with the data. */
async function cutDuring(args: string[], condition: string): Promise<void> {
  const command = fleet.start('wiki', args)
  await eventually(
    () => shellIn(`${stateOf(2)}/apps/wiki`)(`{ ${condition}; } >/dev/null 2>&1; echo yes`),
    Boolean,
    5,
  )
  await cutPowerAndBoot(command)
}

async function readSnapshot(id: string, host = 2): Promise<string> {
  const directory = `${folderWith({})}/export`
  await muster(
    'volumes',
    'export',
    'DATA_DIR',
    directory,
    '--snapshot',
    id,
    '--host',
    fleet.tier.ip(host),
  )
  return readFileSync(`${directory}/uploads/page`, 'utf8')
}

async function backUp(): Promise<string> {
  return /^\w+(?= +DATA_DIR)/m.exec(await muster('backup'))?.[0] ?? ''
}

test('a deploy', async () => {
  fleet.commit('wiki', 'v1')
  await muster(...DEPLOY)
  await cutPowerAndBoot()
  await untilSiteSays(/^v1 $/)
  write('first')

  fleet.commit('wiki', 'v2')
  await cutDuring(DEPLOY, '[ $(ls releases | wc -l) -gt 1 ] || exit')
  await untilSiteSays(/^v[12] first$/)
  await muster(...DEPLOY)
  await cutPowerAndBoot()
  await untilSiteSays(/^v2 first$/)
})

test('a backup', async () => {
  write('saved')
  const id = await backUp()
  await cutPowerAndBoot()
  write('later')
  await cutDuring(['backup'], 'ls backups/restic/locks/* || exit')
  expect(await muster('backup', '--list')).toMatch(
    new RegExp(`^${id} .*${fleet.tier.ip(1)}.*${fleet.tier.ip(2)}`, 'm'),
  )
  for (const host of HOSTS) expect(await readSnapshot(id, host)).toBe('saved')
  await muster('backup', '--verify')
})

test.for(['restore', 'import'])('a command to %s data', async kind => {
  const directory = folderWith({})
  write(`${kind}-new`)
  cpSync(`${stateOf(2)}/apps/wiki/data`, directory, { recursive: true })
  const id = await backUp()
  const args =
    kind === 'restore' ? ['restore', '--snapshot', id] : ['volumes', 'import', 'DATA_DIR', directory]
  args.push('--yes')

  write('old')
  await cutDuring(args, 'ls -d data.muster-staging/replaced/files || exit')
  await muster(...args)
  await untilSiteSays(new RegExp(` ${kind}-new$`))
  expect(shellIn(`${stateOf(2)}/apps/wiki`)('cat volumes/snapshots/*/files/uploads/page')).toContain(
    'old',
  )

  write('replaced')
  const [, replaced = ''] =
    /previous contents: muster restore --snapshot (\w+)/.exec(await muster(...args)) ?? []
  await cutPowerAndBoot()
  await untilSiteSays(new RegExp(` ${kind}-new$`))
  expect(await readSnapshot(replaced)).toBe('replaced')
})
