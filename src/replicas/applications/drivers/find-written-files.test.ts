/**
 * Tests the search for data in a writable layer, using real directories.
 * @module-tag root
 */
import { expect, test } from 'vitest'
import { folderWith } from '../../../../test/support/folder-with.ts'
import { shellIn } from '../../../../test/support/volume-host.ts'
import { findLayerData } from './find-written-files.ts'

/**
 * Sets up a layer with `script`, and returns the kind and path of the data found in it.
 * @param script runs in the layer's directory, where `files` contains the written files and `lower`
 *   contains the release's files
 */
async function search(script: string): Promise<string[]> {
  const layer = `${folderWith({ 'trees/app.0/files/app.js': '', 'layers/a.1/files/.log': '' })}/layers/a.1`
  shellIn(layer)(`ln -s ../../trees/app.0/files lower; ${script}`)
  return (await findLayerData(layer, undefined)).map(({ kind, path }) => `${kind} ${path}`)
}

test('a SQLite database counts as data whatever its name is (V18)', async () => {
  const script = `mkdir files/cache; cd files; echo x >orders.log
    printf 'SQLite format 3\\0' | tee cache/app.db >app.cache`
  expect(await search(script)).toEqual(['file app.cache', 'folder cache'])
})

test('a file that the release already contains behind one of its own symlinks does not count as data', async () => {
  const script = `mkdir -p lower/out files/dist; ln -s ./out/../out lower/dist; echo x >lower/out/a
    cp -p lower/out/a files/dist/a`
  expect(await search(script)).toEqual([])
})

test("a symlink in the release doesn't make the search look into another directory (S53)", async () => {
  const script = `mkdir -p secret/d files/link/d; touch secret/d/code.js; echo x >files/link/d/a
    ln -s "$PWD/secret" lower/link`
  expect(await search(script)).toEqual(['folder link'])
})
