/**
 * Tests backups of SQLite databases and files on two hosts, with real restic. Database servers are
 * tested in `test/package/backups.ts`.
 */
import { execFileSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { DeployTier } from '../../harness/deploy-tier.ts'
import { eventually } from '../../harness/wait.ts'
import { ACCEPT, runAccepting } from '../../support/accepting.ts'
import { folderWith } from '../../support/folder-with.ts'

/**
 * A service that inserts rows continuously. Its database's file name contains characters that are
 * special to the shell and to restic.
 */
const WRITER = `{ echo 'PRAGMA journal_mode=WAL; CREATE TABLE IF NOT EXISTS rows (text);'
  while echo 'INSERT INTO rows VALUES (1);'; do sleep 0.05; done; } | sqlite3 -cmd '.timeout 5000' 'db/a [$b].db'`

let fleet: DeployTier
beforeAll(async () => {
  fleet = await DeployTier.open([1, 2])
  placeOn(2)
  writeFileSync(`${fleet.folderOf('wiki')}/writer.sh`, WRITER)
  fleet.commit('wiki', 'v1')
  expect(await deploy()).toContain(`with a copy in ${fleet.tier.ip(1)}`)
})
afterAll(() => fleet[Symbol.asyncDispose]())

function placeOn(host?: number): void {
  const writer = {
    command: 'sh writer.sh',
    data: ['db', 'uploads'],
    restart: { stable: '1s' },
    hosts: host && fleet.tier.ip(host),
  }
  fleet.configure('wiki', [1, 2], { writer })
}

async function muster(status: number, ...args: string[]): Promise<string> {
  const ended = await runAccepting(args, words => fleet.muster('wiki', words))
  expect(ended.status, ended.output).toBe(status)
  return ended.output
}

const deploy = (...args: string[]) => muster(0, 'deploy', '--canary-time', '0', ...args)
const restore = (status: number, ...args: string[]) => muster(status, 'restore', ...args)
const on = (host: number, line: string) =>
  execFileSync('sh', ['-ec', line], {
    cwd: `${fleet.tier.directory}/host-${host}/s/apps/wiki`,
    encoding: 'utf8',
  }).trim()
const rowsOn = (host: number) =>
  Number(on(host, "sqlite3 -cmd '.timeout 5000' data/db/*.db 'SELECT COUNT(*) FROM rows'"))
const write = (host: number, text: string) => on(host, `echo ${text} >data/uploads/page`)
const pageOn = (host: number) => on(host, 'cat data/uploads/page')

test('a restore asks for confirmation, uses another copy if one is damaged, and can be undone after a second restore (V21)', {
  tags: 'slow',
}, async () => {
  write(2, 'saved')
  await muster(0, 'backup')
  write(2, 'newer')
  expect(await restore(2)).toMatch(/as it was at .* ago[^]*--accept \w+\nNothing was changed/)
  expect(await restore(2, '--time', '1h')).toContain('none of the snapshots on the host with the data')
  const damage = 'find backups/restic/data -type f -exec shred -x -n 1 {} +'
  on(2, damage)
  const output = await restore(0, '--yes')
  expect(output).toContain('Trying another copy')
  expect(pageOn(2)).toBe('saved')
  await restore(0, '--yes')
  const [, replaced = ''] = /--snapshot (\w+)/.exec(output) ?? []
  expect(await muster(0, 'backup', '--list')).toMatch(
    new RegExp(`^${replaced} .*replaced, pinned`, 'm'),
  )
  await restore(0, '--snapshot', replaced, '--yes')
  expect(pageOn(2)).toBe('newer')

  await fleet.muster('wiki', ['backup'])
  for (const host of [1, 2]) on(host, damage)
  expect(await restore(1, '--yes')).toMatch(/If the snapshot is damaged[^]*everything runs as before/)
  for (const host of [1, 2])
    await muster(0, 'volumes', 'delete', 'backups/restic', '--yes', '--host', fleet.tier.ip(host))
  await muster(0, 'backup')
})

test('the backup host restores a backup as a test, and raises an alert for a corrupt database (V41)', async () => {
  const alerts = async () => JSON.stringify((await fleet.agent(1).status()).alerts)
  await muster(0, 'backup')
  await eventually(
    () => fleet.muster('wiki', ['status']),
    ({ output }) => output.includes('not verified'),
  )
  await muster(0, 'backup', '--verify')
  await eventually(
    () => fleet.muster('wiki', ['status']),
    ({ output }) => /verified .* ago/.test(output),
  )

  on(
    2,
    `cd data/uploads; sqlite3 old.db 'CREATE TABLE t (a); INSERT INTO t VALUES (zeroblob(50000))'; dd if=/dev/urandom of=old.db bs=4096 seek=1 count=3 conv=notrunc 2>&1`,
  )
  expect(await muster(1, 'backup', '--verify')).toMatch(
    `${fleet.tier.ip(1)}: the test restore of DATA_DIR`,
  )
  await eventually(alerts, text => /as a test, and that failed.*old\.db/.test(text))
  await muster(0, 'backup')

  on(2, 'rm data/uploads/old.db')
  await muster(0, 'backup', '--verify')
  await eventually(alerts, text => !text.includes('as a test'))
})

test('an import without the paths in "data" is refused (V38)', async () => {
  write(2, 'kept')
  const directory = folderWith({ 'one/uploads/page': 'imported', 'two/page': '' })
  expect(await muster(1, 'volumes', 'import', 'DATA_DIR', directory, '--yes')).toMatch(
    /looks for: db uploads[^]*one two/,
  )
  expect(pageOn(2)).toBe('kept')
})

test('an export recovers a single file from a snapshot, and an import replaces the volume (V22)', async () => {
  const directory = folderWith({})
  write(2, 'deleted later')
  await muster(0, 'backup')
  const id = (await muster(0, 'backup', '--list')).match(/^\w+(?= +DATA_DIR .* backup)/gm)?.at(-1) ?? ''
  write(2, 'present')
  await muster(0, 'volumes', 'export', 'DATA_DIR', `${directory}/old`, '--snapshot', id)
  await muster(0, 'volumes', 'export', 'DATA_DIR', `${directory}/now`)
  const pageIn = (name: string) => readFileSync(`${directory}/${name}/uploads/page`, 'utf8')
  expect(['old', 'now'].map(pageIn)).toEqual(['deleted later\n', 'present\n'])

  await muster(2, 'volumes', 'import', 'DATA_DIR', `${directory}/old`)
  expect(pageOn(2)).toBe('present')
  await muster(0, 'volumes', 'import', 'DATA_DIR', `${directory}/old`, '--yes')
  expect(pageOn(2)).toBe('deleted later')
  const rows = rowsOn(2)
  await eventually(
    () => rowsOn(2),
    count => count > rows,
  )
})

test('the data of a lost host is restored on the other host, and a deploy moves it back when the host returns', async () => {
  write(2, 'saved')
  on(2, 'ln -s /etc data/uploads/link')
  const rows = await eventually(
    () => rowsOn(2),
    count => count > 0,
  )
  await muster(0, 'run', 'writer', '--', 'sh', '-c', 'echo loose >notes.txt')
  await muster(0, 'backup')
  write(2, 'late')
  await fleet.machines.cutPower(2)
  const [offer = '', directory] =
    /volumes export written:ALL (\S+) .*/.exec(await restore(0, '--from', fleet.tier.ip(2), '--yes')) ??
    []
  await muster(0, ...offer.split(' '))
  expect(readFileSync(`${fleet.folderOf('wiki')}/${directory}/processes/code/notes.txt`, 'utf8')).toBe(
    'loose\n',
  ) // S73
  const putBack = fleet.commandOf('wiki', [
    'run',
    '--host',
    fleet.tier.ip(1),
    'writer',
    '--',
    'tar',
    '-xk',
  ])
  execFileSync('sh', ['-c', `tar -C ${directory}/processes/code -c . | "$@"`, 'sh', ...putBack], {
    cwd: fleet.folderOf('wiki'),
  })
  expect(
    await muster(
      0,
      'run',
      '--host',
      fleet.tier.ip(1),
      'writer',
      '--',
      'sh',
      '-c',
      'cat notes.txt && rm notes.txt',
    ),
  ).toContain('loose')
  expect([pageOn(1), on(1, 'readlink data/uploads/link')]).toEqual(['saved', '/etc'])
  expect(rowsOn(1)).toBeGreaterThan(rows)

  await fleet.boot(2)
  await eventually(
    () => fleet.agent(2).status(),
    ({ services, alerts = [] }) =>
      services.length === 0 && alerts.some(({ code }) => code === 'copies-differ'),
  )
  // Any host could claim the newest generation, and muster.yaml still names the other one (S64).
  expect(await muster(2, 'volumes', 'export', 'DATA_DIR', `${folderWith({})}/now`)).toContain(
    'Choose one with --host',
  )
  write(1, 'newest')
  await deploy(ACCEPT)
  expect([pageOn(2), on(2, 'grep -hx late volumes/snapshots/*/files/uploads/page')]).toEqual([
    'newest',
    'late',
  ])
})

test('copies that have diverged raise an alert, and stop a deploy until one is chosen (V28)', {
  tags: 'slow',
}, async () => {
  await muster(0, 'backup')
  await fleet.machines.cutPower(2)
  await restore(0, '--from', fleet.tier.ip(2), '--yes')
  write(1, 'restored')
  await fleet.machines.cutPower(1)
  await fleet.boot(2, true)
  fleet.commit('wiki', 'v2')
  await deploy('--skip', fleet.tier.ip(1))
  write(2, 'returned')
  await fleet.boot(1)
  await eventually(
    () => fleet.agent(1).status(),
    ({ alerts = [] }) => alerts.some(({ summary }) => summary.startsWith('host-1 has a diverged copy')),
  )
  const refusal = await muster(2, 'deploy')
  const directory = `${folderWith({})}/copy`
  const [look = ''] = /volumes export \S+ DIRECTORY --host HOST/.exec(refusal) ?? []
  await muster(0, ...look.replace('HOST', fleet.tier.ip(1)).replace('DIRECTORY', directory).split(' '))
  expect(readFileSync(`${directory}/uploads/page`, 'utf8')).toBe('restored\n')
  const [, token = ''] =
    new RegExp(`^ +${fleet.tier.ip(1)} +\\d+ +20.* --accept (\\w+)`, 'm').exec(refusal) ?? []
  await deploy('--accept', token, ACCEPT)
  expect([pageOn(2), on(2, 'grep -hx returned volumes/snapshots/*/files/uploads/page')]).toEqual([
    'restored',
    'returned',
  ])
})
