import { expect, test } from 'vitest'
import { systemClock } from '../../../base/tools/index.ts'
import { ReplacedLibraries } from './replaced-libraries.ts'

const SSL = 'r-xp 0001f000 fe:01 1835 /usr/lib/libssl.so.3 (deleted)'
const CRYPTO = 'r-xp 000c5000 fe:01 1834 /usr/lib/libcrypto.so.3 (deleted)'

/**
 * Checks a worker every 5 seconds for a minute, and reloads it when asked to.
 * @returns the seconds at which it was reloaded
 */
async function listReloads(mappingsAt: (seconds: number, reloads: number) => string[]) {
  const reloads: number[] = []
  let seconds = 0
  const libraries = new ReplacedLibraries({ ...systemClock, nowMs: () => seconds * 1_000 }, async () =>
    mappingsAt(seconds, reloads.length)
      .map(mapping => `7f00-7f10 ${mapping}\n`)
      .join(''),
  )
  for (; seconds <= 60; seconds += 5) {
    if (!(await libraries.needReload(100 + reloads.length))) continue
    reloads.push(seconds)
    await libraries.recordReload(100 + reloads.length)
  }
  return reloads
}

test.each([
  [SSL, [5]],
  ['r-xp 00003000 fe:01 17    /opt/my libs/libz.so.1.2.13 (deleted)', [5]],
  ['r-xp 00003000 fe:01 17    /usr/lib/ossl-modules/legacy.so (deleted)', [5]],
  ['r-xp 0001f000 fe:01 1835  /usr/lib/libssl.so.3', []],
  ['r--p 00000000 fe:01 19    /etc/ld.so.cache (deleted)', []],
  ['rw-s 00000000 00:01 2051  /dev/zero (deleted)', []],
  ['r-xs 00000000 00:01 2052  /memfd:jit.so (deleted)', []],
  ['r-xp 00050000 fe:01 20    /usr/sbin/haproxy (deleted)', []],
])('a worker that maps "%s" is reloaded at the seconds %j (C2)', async (mapping, expected) => {
  expect(await listReloads((_, reloads) => (reloads === 0 ? [mapping] : []))).toEqual(expected)
})

test('an upgrade that replaces one library after another causes one reload', async () => {
  const reloads = await listReloads((seconds, count) =>
    count > 0 ? [] : seconds < 5 ? [CRYPTO] : [CRYPTO, SSL],
  )
  expect(reloads).toEqual([10])
})

test('a library that is replaced during the reload causes another reload', async () => {
  expect(await listReloads((_, count) => [[CRYPTO], [SSL]][count] ?? [])).toEqual([5, 15])
})

test('a library that is deleted in every new worker does not cause endless reloads', async () => {
  expect(await listReloads(() => [SSL])).toEqual([5, 15])
})
