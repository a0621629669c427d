/**
 * Gives a release the assets of another one, because a page of one can ask the other for its scripts. They
 * always come from a tree, and never from what an application has written.
 */
import { spawn } from 'node:child_process'
import {
  appendFileSync,
  copyFileSync,
  existsSync,
  mkdirSync,
  realpathSync,
  renameSync,
  chmodSync,
} from 'node:fs'
import { run } from '../../../base/tools/index.ts'
import { type AssetsPlan, HASHED } from '../../../application/index.ts'
import { remove } from './disk.ts'
import { isFile, listFolder, type LocalTree } from '../../protocol/drivers/tree.ts'
import { runInLayer } from './writable-layers.ts'

/** Sprockets, Propshaft and Vite keep their manifest beside the assets. Each release must see only its own. */
const MANIFEST = /(^|\/)\.|^[^/]*manifest[^/]*\.json$/i
const OF_BUNDLER = new RegExp(`${HASHED}(m?js|css|wasm|woff2?|ttf|svg|png|jpe?g|webp|avif|gif)$`)

/**
 * Adds the files of a tree's folder to the same folder of a writable layer, unless that has them. The
 * application can put links there, so its own user writes.
 */
export async function addToLayer(
  tree: LocalTree,
  { folder, isSite }: Pick<AssetsPlan, 'folder' | 'isSite'>,
  { layer, app, user }: { layer: string; app: string; user: string },
): Promise<void> {
  const root = realFolderOf(tree.folder, folder)
  const prefix = root?.slice(realpathSync(tree.folder).length + 1).replace(/.$/, '$&/') ?? ''
  const paths = tree.entries
    .filter(entry => root !== undefined && isFile(entry) && entry.path.startsWith(prefix))
    .map(({ path }) => path.slice(prefix.length))
    .filter(path => !MANIFEST.test(path) && (!isSite || OF_BUNDLER.test(path)))
  if (root === undefined || paths.length === 0) return
  appendFileSync(`${layer}/assets`, paths.map(path => `${prefix}${path}\0`).join('')) // these files are no data
  const pack = spawn('tar', ['-C', root, '-c', '--null', '--verbatim-files-from', '-T', '-'], {
    stdio: ['pipe', 'pipe', 'ignore'],
  })
  pack.stdin.on('error', () => undefined).end(paths.join('\0'))
  const unpack = ['sh', '-c', 'mkdir -p "$0" && tar -C "$0" -x --skip-old-files', `${app}/${folder}`]
  try {
    await runInLayer(unpack, { layer, user }, { input: pack.stdout, failure: 'tar failed:' })
  } finally {
    pack.kill()
  }
}

/**
 * Copies the assets out of an image, once. `docker cp` also makes an image's devices and setuid programs, so
 * only plain files are taken from its result.
 * @param folder gets `own/` with the image's files, and `served/` for the container
 */
export async function copyOutOfImage(image: string, from: string, folder: string): Promise<void> {
  if (existsSync(folder)) return
  const work = `${folder}.${process.pid}`
  const container = (await run(['docker', 'create', image, 'true'])).trim()
  try {
    mkdirSync(work, { recursive: true })
    await run(['docker', 'cp', '--follow-link', `${container}:${from}/.`, `${work}/raw`], {
      failure: 'assets:',
    })
    for (const to of ['own', 'served']) addFiles(`${work}/raw`, `${work}/${to}`, () => true)
    await remove(`${work}/raw`)
    if (!existsSync(folder)) renameSync(work, folder)
  } finally {
    await remove(work)
    await run(['docker', 'rm', '--volumes', container])
  }
}

/** Adds the assets of one image to those that the container of another one serves. See `copyOutOfImage`. */
export function addToServed(from: string, to: string): void {
  addFiles(`${from}/own`, `${to}/served`, path => !MANIFEST.test(path))
}

function addFiles(from: string, to: string, isWanted: (path: string) => boolean): void {
  mkdirSync(to, { recursive: true })
  for (const entry of listFolder(from)) {
    const target = `${to}/${entry.path}`
    if (!isWanted(entry.path) || existsSync(target)) continue
    if (entry.type === 'folder') mkdirSync(target)
    if (!isFile(entry)) continue
    copyFileSync(`${from}/${entry.path}`, target)
    chmodSync(target, 0o644)
  }
}

/** Follows links, but only inside of the tree. @returns undefined if there is no such folder */
function realFolderOf(tree: string, folder: string): string | undefined {
  const real = existsSync(`${tree}/${folder}`) ? realpathSync(`${tree}/${folder}`) : ''
  return `${real}/`.startsWith(`${realpathSync(tree)}/`) ? real : undefined
}
