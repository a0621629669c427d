/**
 * In these tests, an application or a crafted archive tries to reach files outside its directory.
 * @module-tag root
 */
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { describe, expect, onTestFinished, test } from 'vitest'
import { until } from '../../../../test/harness/wait.ts'
import { folderWith } from '../../../../test/support/folder-with.ts'
import {
  buildTar,
  chunksOf,
  readTree,
  shellIn,
  type TarEntry,
  USER,
  USER_ID,
  volumesIn,
  writeFiles,
} from '../../../../test/support/volume-host.ts'
import { idleFiles } from '../../../../test/support/live-files.ts'
import { listProcessIds } from '../../../base/tools/drivers/process-identity.ts'
import { DATA_DIR } from '../mounts.ts'
import { AppDirectory, runConfined } from './app-directory.ts'
import {
  sanitizeImportedFiles,
  copyFiles,
  findSqliteFiles,
  listFiles,
  packFiles,
  unpackFiles,
} from './confined-files.ts'
import { packLiveVolume } from './live-files.ts'
import { renameOrDelete } from './rename-or-delete.ts'
import { Replacement } from './replacement.ts'
import { makeDirectory } from './snapshots.ts'
import { createArchiveSource, createWrittenFilesSource } from './sources.ts'

const { signal } = new AbortController()
const SECRET = 'SQLite format 3\0top secret'.padEnd(512)

/**
 * Creates a host with an application and a neighboring application. Both run as the same user, so only
 * the confinement protects the neighbor's files.
 */
function packLive(directory: AppDirectory) {
  return packLiveVolume(
    volumesIn(folderWith({})),
    { directory, files: idleFiles(directory), hasRoom: true },
    signal,
  )
}

function makeHost() {
  const root = folderWith({ 'outside/root-only/secret': SECRET })
  const sh = shellIn(root)
  writeFiles(`${root}/outside/neighbour`, { secret: SECRET })
  writeFiles(`${root}/data`, { page: 'own' })
  sh('chmod 755 .; chmod -R go= outside/root-only')
  const describeOutside = () => sh("find outside -printf '%p %m %U %n %s %C@\n'")
  const before = describeOutside()
  let count = 0
  return {
    root,
    sh,
    data: new AppDirectory(`${root}/data`),
    makeEmpty: (name = `empty-${++count}`) => makeDirectory(`${root}/${name}`),
    expectOutsideUntouched: () => expect(describeOutside()).toBe(before),
  }
}

async function textOf(chunks: AsyncIterable<Buffer>): Promise<string> {
  let text = ''
  for await (const chunk of chunks) text += chunk.toString('latin1')
  return text
}

/** Returns what a stream yielded, even if it then failed. */
async function leakedBy(chunks: AsyncIterable<Buffer>): Promise<string> {
  let text = ''
  try {
    for await (const chunk of chunks) text += chunk.toString('latin1')
  } catch {
    // A refusal is just as safe as a result that leaks nothing.
  }
  return text
}

describe("an application's files", () => {
  test.for([
    ['an absolute symlink to a directory that root owns', 'ln -s "$PWD/outside/root-only" data/link'],
    [
      "an absolute symlink to another application's directory",
      'ln -s "$PWD/outside/neighbour" data/link',
    ],
    ['a relative symlink', 'ln -s ../outside/neighbour data/link'],
    [
      'a chain of symlinks with ..',
      'mkdir data/a; ln -s .. data/a/up; ln -s a/up/../outside/neighbour data/link',
    ],
  ] as const)('%s does not let any operation reach outside the directory (S53)', async ([, plant]) => {
    const { root, sh, data, makeEmpty, expectOutsideUntouched } = makeHost()
    sh(`${plant}; ln -s link/secret data/file; chown -hR ${USER} data`)
    expect(readFileSync(`${root}/data/file`, 'latin1')).toBe(SECRET)
    const tree = readTree(`${root}/data`)

    await copyFiles(data, makeEmpty('copied'))
    await unpackFiles(packFiles(data), makeEmpty('packed'))
    await unpackFiles(packLive(data), makeEmpty('live'))
    for (const copy of ['copied', 'packed', 'live']) expect(readTree(`${root}/${copy}`)).toEqual(tree)
    for (const path of ['link/', 'link/secret', '../outside'])
      expect(await leakedBy(packFiles(data, { paths: [path] }))).not.toContain('top secret')
    const listed = []
    for await (const { path } of listFiles({ '': data })) listed.push(path)
    expect(listed.sort()).toEqual(Object.keys(tree).sort())
    expect(await findSqliteFiles(data, ['file', 'link/secret'])).toEqual([])

    const unpack = (name: string, into: string) =>
      unpackFiles(chunksOf(buildTar([{ name, text: 'evil' }])), data, { into })
    await expect(unpack('secret', 'link')).rejects.toThrow('cannot unpack')
    await expect(unpack('link/secret', '.')).rejects.toThrow('cannot unpack')
    await sanitizeImportedFiles(data, { ids: '7:7', mode: '755' })
    await renameOrDelete({ delete: data })
    expect(existsSync(`${root}/data`)).toBe(false)
    expectOutsideUntouched()
  })

  test('a directory that is swapped for a symlink during a copy leaks nothing (S53)', async () => {
    const { root, sh, data, expectOutsideUntouched } = makeHost()
    sh(`mkdir data/d; head -c 8M /dev/urandom >data/d/large; echo own >data/d/secret`)
    // The large file fills the pipe, so `tar` blocks there after it has already listed the next path.
    const chunks = packFiles(data, { paths: ['d/large', 'd/secret'] })
    await chunks.next()
    sh(`mv data/d data/moved; ln -s ${root}/outside/neighbour data/d`)
    await expect(textOf(chunks)).rejects.toThrow(/d\/secret.*symbolic links/)
    expectOutsideUntouched()
  })

  test('a directory that is swapped for a symlink during unpacking causes no writes outside the volume (S53)', async () => {
    const { root, sh, data, expectOutsideUntouched } = makeHost()
    async function* swapHalfway() {
      const padding = 'x'.repeat(20_480)
      const archive = buildTar([
        { name: 'd/', type: 5, mode: 0o777 },
        { name: 'd/first', text: padding },
        { name: 'd/secret', text: 'evil' },
      ])
      yield archive.subarray(0, padding.length)
      await until(() => existsSync(`${root}/data/d/first`))
      sh(`mv data/d data/moved; ln -s ${root}/outside/root-only data/d`)
      yield archive.subarray(padding.length)
    }
    await expect(unpackFiles(swapHalfway(), data)).rejects.toThrow('cannot unpack')
    expectOutsideUntouched()
  })

  test("if a neighbor moves a program's working directory out of the volume, the program cannot reach the neighbor's files (S53)", async () => {
    const { root, sh, data } = makeHost()
    sh(`mkdir -m 777 data/d`)
    const script = `cd /files/d; touch entered; until [ -e moved ]; do sleep 0.01; done
      cat ../secret; echo evil >../planted; echo done`
    const output = runConfined(['sh', '-c', script], { write: { '/files': data } })
    await until(() => existsSync(`${root}/data/d/entered`))
    sh('mv data/d outside/neighbour/d; touch outside/neighbour/d/moved')
    expect(await output).toBe('done\n')
    expect(existsSync(`${root}/outside/neighbour/planted`)).toBe(false)
  })

  test("a confined program cannot change read-only files or see the host's files (S53)", async () => {
    const { root, data } = makeHost()
    const script = `for path in /files/new /usr/new; do touch $path && echo $path; done
      for path in ${root} /etc /proc /root; do [ ! -e $path ] || echo $path; done
      mount -o remount,rw /files && echo remounted; chroot /usr true && echo chroot; :`
    expect(await runConfined(['sh', '-c', script], { read: { '/files': data } })).toBe('')
  })

  test('links, modes, sparse files and unusual names survive copying and archiving', async () => {
    const { sh, data, makeEmpty } = makeHost()
    sh(String.raw`cd data; mkdir -m 500 closed; ln page hard; mkfifo fifo; ln -s nowhere dangling
      truncate -s 50M sparse; touch -- $'a\nb' $'\xff' -rf 'c\d'; chmod 400 page; chown -hR 70:71 .`)
    const describeFiles = (name: string) =>
      sh(`cd ${name}; find . -printf '%p %y %m %U %n %l %Ts\n' | sort; du -sm`)
    await copyFiles(data, makeEmpty('copied'))
    await unpackFiles(packFiles(data), makeEmpty('packed'))
    await unpackFiles(packLive(data), makeEmpty('live'))
    for (const copy of ['copied', 'packed', 'live'])
      expect(describeFiles(copy), copy).toBe(describeFiles('data'))
  })

  test('packing selected paths skips missing paths and symlinks into the volume', async () => {
    const { root, sh, data, makeEmpty } = makeHost()
    sh('mkdir data/d; echo -n a >data/d/a; ln -s /volume/x data/d/link')
    const chunks = packFiles(data, { paths: ['missing', 'd', 'gone/too'], exceptLinksTo: '/volume' })
    await unpackFiles(chunks, makeEmpty('packed'))
    expect(readTree(`${root}/packed`)).toEqual({ d: 'directory', 'd/a': 'a' })
  })
})

test.for([
  ['a directory', 'link/secret'],
  ['a file', 'file'],
] as const)('written files are not merged through a symlink to %s (S53)', async ([, name]) => {
  const { root, sh, expectOutsideUntouched } = makeHost()
  sh(`ln -s ${root}/outside/neighbour data/link; ln -s link/secret data/file; chown -hR ${USER} data`)
  sh('ln -s link/secret data/file-wal')
  const volumes = volumesIn(root)
  const read = () => chunksOf(buildTar([{ name, text: 'evil' }]))
  const source = createWrittenFilesSource(volumes, [{ into: '.', read }])
  await new Replacement(volumes)
    .stage(DATA_DIR, source, signal)
    .catch(failure => expect(failure.message).toContain('cannot add the written files'))
  expectOutsideUntouched()
})

test('an application cannot stop a confined program with a signal (S53)', async () => {
  const { root, data } = makeHost()
  const script = 'touch /files/started; until [ -e /files/done ]; do sleep 0.01; done'
  const running = runConfined(['sh', '-c', script, 'waiter'], { write: { '/files': data } })
  await until(() => existsSync(`${root}/data/started`))
  const [pid] = listProcessIds().filter(each => /^sh -c touch .* waiter $/.test(readCommandLine(each)))
  const status = readFileSync(`/proc/${pid}/status`, 'utf8')
  const attempt = spawnSync('sh', ['-c', `kill -0 ${pid}`], {
    uid: USER_ID,
    cwd: '/',
    encoding: 'utf8',
  })
  writeFileSync(`${root}/data/done`, '')
  await running
  expect(attempt.stderr).toContain('not permitted')
  expect(status).toMatch(/^CapPrm:\s+0+1b$/m) // CHOWN, DAC_OVERRIDE, FOWNER and FSETID
})

test('a bind mount that is swapped for a symlink after it was opened leaks nothing (S53)', async () => {
  const { root, sh } = makeHost()
  sh('mkdir mounted')
  const { directory } = await volumesIn(root).open(`${root}/mounted`)
  sh('rmdir mounted; ln -s outside/root-only mounted')
  await expect(textOf(packFiles(directory as AppDirectory))).rejects.toThrow(
    'replaced by another directory',
  )
})

test('a path that is too long to copy makes a live export fail, instead of being left out', async () => {
  const { sh, data } = makeHost()
  sh('cd data; name=$(printf %0250d); for _ in {1..17}; do mkdir $name; cd $name; done; echo x >page')
  onTestFinished(() => renameOrDelete({ delete: data }))
  await expect(textOf(packLive(data))).rejects.toThrow('too long')
})

test('a confined program is killed when its caller dies', async () => {
  const { root } = makeHost()
  const program = `import { AppDirectory, runConfined } from '${import.meta.dirname}/app-directory.ts'
    const write = { '/files': new AppDirectory('${root}/data') }
    await runConfined(['sh', '-c', 'setsid tail -f "$0" & tail -f "$0"', '/files/page'], { write })`
  const caller = spawn(process.execPath, ['--import=tsx', '--input-type=module'], { stdio: 'pipe' })
  onTestFinished(() => void caller.kill('SIGKILL'))
  caller.stdin.end(program)
  const countFollowers = () =>
    listProcessIds().filter(pid => readCommandLine(pid) === 'tail -f /files/page ').length
  await until(() => countFollowers() === 2)
  caller.kill('SIGKILL')
  await once(caller, 'exit')
  await until(() => countFollowers() === 0)
})

describe('a hostile archive', () => {
  const page = { name: 'page', text: 'x'.repeat(2_000) }
  const tar = (...entries: TarEntry[]) => buildTar([page, ...entries])
  const symlink = (link: string) => ({ name: 'link', type: 2, link })
  const ARCHIVES: Record<string, (outside: string) => Buffer> = {
    'a path with ..': () => tar({ name: '../outside/neighbour/secret' }),
    'an absolute path': outside => tar({ name: `${outside}/secret` }),
    'a file behind an absolute symlink': outside => tar(symlink(outside), { name: 'link/secret' }),
    'a file behind a relative symlink': () => tar(symlink('../outside'), { name: 'link/new' }),
    'an absolute hard link': outside => tar({ name: 'link', type: 1, link: `${outside}/secret` }),
    'a hard link with ..': () => tar({ name: 'link', type: 1, link: '../outside/neighbour/secret' }),
    'a device node': () => tar({ name: 'null', type: 3 }),
    'data that is truncated in the middle of a file': () => tar().subarray(0, 1_024),
    'data that is truncated between two files': () => tar().subarray(0, -1_024),
    'data that is truncated after a file that ends with zeros': () =>
      tar({ name: 'log', text: '\0'.repeat(2_048) }).subarray(0, -1_024),
    'no data': () => Buffer.alloc(0),
    'plain text instead of tar data': () => Buffer.from('DROP TABLE users;\n'.repeat(999)),
    'plain text that ends like a tar archive': () =>
      Buffer.from('text'.repeat(256).padEnd(10_240, '\0')),
  }
  const REFUSAL = 'cannot unpack the archive'

  test.for(Object.entries(ARCHIVES))('with %s is refused and changes nothing', async ([, make]) => {
    const { root, makeEmpty, expectOutsideUntouched } = makeHost()
    const archive = make(`${root}/outside/neighbour`)
    await expect(unpackFiles(chunksOf(archive), makeEmpty())).rejects.toThrow(REFUSAL)

    const volumes = volumesIn(root)
    const source = createArchiveSource({ format: 'tar', chunks: chunksOf(archive) })
    await expect(new Replacement(volumes).stage(DATA_DIR, source, signal)).rejects.toThrow(REFUSAL)
    expect(await new Replacement(volumes).hasUnfinishedWork()).toBe(false)
    expect(readTree(`${root}/data`)).toEqual({ page: 'own' })
    expectOutsideUntouched()
  })

  test('is refused if its sender fails after the last byte', async () => {
    async function* failAtEnd() {
      yield tar()
      throw new Error('the connection was lost')
    }
    const unpacked = unpackFiles(failAtEnd(), makeHost().makeEmpty())
    await expect(unpacked).rejects.toThrow('the connection was lost')
  })

  test.for([
    ['a container', undefined, 0],
    ['a container with a user', '70:70', 70],
  ] as const)('cannot give %s a setuid program', async ([, owner, uid]) => {
    const { root, sh, makeEmpty } = makeHost()
    const chunks = chunksOf(tar({ name: 'shell', text: 'x', mode: 0o6755 }))
    const staged = { volume: 'any', files: makeEmpty('staged'), dump: '', disk: root }
    await createArchiveSource({ format: 'tar', chunks }, owner)(staged, signal)
    expect(sh('stat -c "%a %u" staged/shell')).toBe(`755 ${uid}`)
  })
})

function readCommandLine(pid: number): string {
  try {
    return readFileSync(`/proc/${pid}/cmdline`, 'utf8').replaceAll('\0', ' ')
  } catch {
    return '' // the process has just exited
  }
}
