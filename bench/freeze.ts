/**
 * Measures the backup and the restore of volumes of several shapes, while a program keeps rewriting 1% of the
 * data. Compares them with restic by hand, whose copy of such a volume is not consistent.
 */
import { execFileSync } from 'node:child_process'
import { mkdirSync, rmSync } from 'node:fs'
import { AppDirectory, Volumes } from '../src/host/volumes/index.ts'
import { takeSnapshot } from '../src/replicas/backups/drivers/snapshot.ts'
import { Repository, restoreFiles } from '../src/replicas/backups/index.ts'
import { startFreezableProgram } from '../test/harness/freezable-program.ts'
import type { Bench } from './bench.ts'
import { head, row } from './table.ts'

const SHAPES = [
  { megabytes: 100, files: 10_000 },
  { megabytes: 100, files: 100_000 },
  { megabytes: 1_000, files: 10_000 },
  { megabytes: 1_000, files: 100_000 },
  { megabytes: 1_000, files: 1 },
]
const { signal } = new AbortController()

/** Ten times a second, this program rewrites every hundredth file, or the first hundredth of the only file. */
const WRITER = `import os, time
names = sorted(os.listdir())
block = os.urandom(os.path.getsize(names[0]) // (100 if len(names) == 1 else 1))
print()
while True:
  for name in names[::100]:
    with open(name, 'r+b') as file: file.write(b'%d' % time.time_ns() + block[20:])
  time.sleep(0.1)`

export async function freezeTable(bench: Bench): Promise<void> {
  for (const shape of SHAPES) {
    const root = `${bench.directory}/volume`
    mkdirSync(`${root}/data`, { recursive: true })
    await measure(root, shape)
    rmSync(root, { recursive: true })
  }
}

async function measure(root: string, { megabytes, files }: (typeof SHAPES)[number]): Promise<void> {
  const env = {
    ...process.env,
    RESTIC_REPOSITORY: 'by-hand',
    RESTIC_PASSWORD: 'any',
    RESTIC_CACHE_DIR: 'cache',
  }
  const sh = (line: string) => execFileSync('sh', ['-ec', line], { cwd: root, env })
  sh(
    `head -c ${megabytes}MB /dev/urandom | split -a 5 -b ${(megabytes * 1e6) / files} - data/; mkdir restored; restic init; sync`,
  )
  const repository = new Repository(root, 'shop')
  await repository.writeSettings({ password: 'a'.repeat(32), exclude: [], include: [], sources: {} })
  await repository.create(signal)
  const volumes = new Volumes({
    application: 'shop',
    directory: root,
    user: 'nobody',
    dockerSocket: '',
  })
  const volume = new AppDirectory(`${root}/data`)
  let mib = 0
  const sampler = setInterval(() => (mib = Math.max(mib, process.memoryUsage.rss() / 2 ** 20)), 50)
  const writer = await startFreezableProgram(root, `${root}/data`, WRITER)
  const live = { directories: { '.': volume }, freeze: writer.freeze }
  const source = {
    volumes,
    files: live,
    volume,
    container: undefined,
    yields: false,
    copiesChanges: true,
  }
  const backups: number[][] = []
  for (const sequence of [1, 2]) {
    const times = { atMs: sequence * 1_000, untilMs: 0, storedMs: 0 }
    const snapshot = {
      volume: 'data',
      ip: '::1',
      method: 'files',
      generation: 1,
      sequence,
      bytes: 0,
      ...times,
    } as const
    const take = () => takeSnapshot(repository, repository.location, snapshot, source, signal)
    backups.push([
      await time(() => repository.add(snapshot, take, signal)),
      await time(async () => sh('restic backup data')),
    ])
  }
  await writer[Symbol.asyncDispose]()
  const [latest = { id: '' }] = repository.catalog.snapshots
  const restore = await time(async () => {
    await restoreFiles({ repository, volumes }, latest, new AppDirectory(`${root}/restored`), signal)
    sh('sync -f .')
  })
  const theirRestore = await time(async () => sh('restic restore latest --target theirs; sync -f .'))
  clearInterval(sampler)
  console.log(head(`${megabytes} MB in ${files} files`, 'by hand'))
  for (const [index, [ours = 0, theirs = 0]] of backups.entries())
    console.log(row(`the ${index === 0 ? 'first' : 'next'} backup; s`, [ours], [theirs], 1))
  console.log(row('a restore; s', [restore], [theirRestore], 1))
  console.log(row('the freeze; ms', writer.freezes, []))
  console.log(row("this process's peak memory; MiB", [mib], []))
}

async function time(work: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now()
  await work()
  return (performance.now() - startMs) / 1_000
}
