import { execFileSync } from 'node:child_process'
import { expect, test } from 'vitest'
import { readScript } from '../../base/tools/index.ts'

/**
 * Shell code that sets up a fake host. Its `unpack` function uploads an `install.sh` that only prints
 * "installed".
 */
const HOST = `mount -t tmpfs tmpfs /var/tmp && cd /var/tmp && mkdir bin packaging run && mount --bind run /run
echo 'echo installed' >packaging/install.sh && tar -czf upload.tgz packaging
unpack() { sh -ec "$UNPACK" <upload.tgz; }`

function onHost(script: string): string[] {
  const env = { ...process.env, UNPACK: readScript('unpack.sh') }
  const command = ['-m', 'sh', '-ec', `${HOST}\n${script}`]
  return execFileSync('unshare', command, { env, encoding: 'utf8' }).trim().split('\n')
}

test('an installation deletes only the temporary directories that a power loss left behind', {
  tags: 'root',
}, () => {
  const lines = onHost(`mkdir muster.before muster.in-use muster.nobody && chown nobody muster.nobody
    ln -s packaging muster.a-link && exec 7<muster.in-use && flock 7
    unpack && ls -d muster.*`)
  expect(lines).toEqual(['installed', 'muster.a-link', 'muster.in-use', 'muster.nobody'])
})

test('an installation does not delete the directory that another installation just created', {
  tags: 'root',
}, () => {
  // The fake `mktemp` starts a second installation right after the first installation has created its
  // directory.
  const lines = onHost(`cat >bin/mktemp <<'END' && chmod +x bin/mktemp
#!/bin/sh
/bin/mktemp "$@" && exec 2>/dev/null
PATH=/usr/bin:/bin timeout -s KILL 1 sh -ec "$UNPACK" <upload.tgz >/dev/null 9<&- || :
END
    PATH=$PWD/bin:$PATH unpack`)
  expect(lines).toEqual(['installed'])
})

test("an installation continues if another installation's directory disappears during the cleanup", {
  tags: 'root',
}, () => {
  const lines = onHost(`mkdir muster.first1 muster.second
    printf '#!/bin/sh\\n/bin/rm -rf "$@" muster.first1 muster.second' >bin/rm && chmod +x bin/rm
    PATH=$PWD/bin:$PATH unpack && ls`)
  expect(lines).toEqual(['installed', 'bin', 'packaging', 'run', 'upload.tgz'])
})
