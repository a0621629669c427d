import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync } from 'node:fs'
import { expect, onTestFinished, test } from 'vitest'
import { folderWith } from '../../../../test/support/folder-with.ts'
import { DockerClient } from '../../../base/docker/index.ts'
import { systemClock } from '../../../base/tools/index.ts'
import { applicationPaths } from '../schema.ts'
import { DiskWatch } from './disk-watch.ts'

const MIB = 2 ** 20
const OVERLAY = `mkdir lower upper work merged
  mount -t overlay overlay -o lowerdir=lower,upperdir=upper,workdir=work merged; cd merged`

test.for([
  ['directly on the disk', ':'],
  ['in a writable layer', OVERLAY],
])(
  'S60: the disk alert names the application that holds a large deleted file open %s',
  { tags: ['system', 'root'] },
  async ([, enterDirectory]) => {
    const stateDir = mountDisk('16m')
    const otherDisk = mountDisk('8m')
    for (const name of ['blog', 'shop'])
      mkdirSync(applicationPaths(stateDir, name).directory, { recursive: true })
    const services = [
      { spec: { application: 'blog' }, pid: await holdDeletedFile(stateDir, 15, enterDirectory) },
      { spec: { application: 'shop' }, pid: await holdDeletedFile(otherDisk, 4) },
    ]
    const disk = new DiskWatch(stateDir, new DockerClient('/nonexistent'), systemClock, () => services)
    await disk.update(new AbortController().signal)
    expect(disk.alerts()).toMatchObject([
      { code: 'disk-low', users: [{ name: 'deleted files that blog holds open', amount: 15 * MIB }] },
    ])
  },
)

function mountDisk(size: string): string {
  const directory = folderWith({})
  execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${size}`, 'tmpfs', directory])
  onTestFinished(() => void execFileSync('umount', ['--lazy', directory]))
  return directory
}

/**
 * Starts a shell whose child process holds a deleted file open twice. Both processes exit when their
 * standard input closes.
 * @returns the shell's pid
 */
async function holdDeletedFile(cwd: string, sizeMib: number, enterDirectory = ':') {
  const script = `${enterDirectory}
    head -c ${sizeMib * MIB} /dev/zero >large
    (exec 3<large 4<large; rm large; echo; exec cat); :`
  const shell = spawn('unshare', ['--mount', 'sh', '-ec', script], { cwd })
  onTestFinished(() => void shell.stdin.end())
  await once(shell.stdout, 'data')
  return shell.pid
}
