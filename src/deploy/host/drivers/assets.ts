/**
 * Adds one release's static assets to another release, because a page that was served by one release
 * may request its scripts from the other. Assets are always taken from a release's file tree, never
 * from files that the application wrote.
 */
import { spawn } from 'node:child_process'
import { appendFileSync, copyFileSync, existsSync, mkdirSync, realpathSync, chmodSync } from 'node:fs'
import { run, renameDurably } from '../../../base/tools/index.ts'
import { type AssetsPlan, HASHED_ASSET_PATTERN } from '../../../application/index.ts'
import { removeRecursively } from './disk.ts'
import { isFile, listTreeEntries, type LocalTree } from '../../protocol/drivers/tree.ts'
import { runInLayer } from './writable-layers.ts'

/**
 * Matches hidden files and asset manifests, which aren't shared between releases. Sprockets, Propshaft
 * and Vite keep their manifest next to the assets, and each release must only see its own manifest.
 */
const MANIFEST = /(^|\/)\.|^[^/]*manifest[^/]*\.json$/i
const BUNDLED_ASSET = new RegExp(
  `${HASHED_ASSET_PATTERN}(m?js|css|wasm|woff2?|ttf|svg|png|jpe?g|webp|avif|gif)$`,
)

/**
 * Copies the assets in a directory of `tree` to the same directory in a writable layer, skipping files
 * that already exist there. The files are written as the application's user, because the application
 * could have placed symlinks in the layer.
 */
export async function addAssetsToLayer(
  tree: LocalTree,
  { folder, isSite }: Pick<AssetsPlan, 'folder' | 'isSite'>,
  { layer, app, user }: { layer: string; app: string; user: string },
): Promise<void> {
  const root = resolveDirectoryInTree(tree.directory, folder)
  const prefix = root?.slice(realpathSync(tree.directory).length + 1).replace(/.$/, '$&/') ?? ''
  const paths = tree.entries
    .filter(entry => root !== undefined && isFile(entry) && entry.path.startsWith(prefix))
    .map(({ path }) => path.slice(prefix.length))
    .filter(path => !MANIFEST.test(path) && (!isSite || BUNDLED_ASSET.test(path)))
  if (root === undefined || paths.length === 0) return
  // Record these files, so that they aren't mistaken for application data.
  appendFileSync(`${layer}/assets`, paths.map(path => `${prefix}${path}\0`).join(''))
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
 * Copies the assets out of an image, unless that was already done. Only regular files are kept, because
 * `docker cp` also recreates the image's device nodes and setuid programs.
 * @param directory The target directory. It gets an `own/` subdirectory with the image's files, and a
 *   `served/` subdirectory for the container.
 */
export async function copyAssetsFromImage(
  image: string,
  from: string,
  directory: string,
): Promise<void> {
  if (existsSync(directory)) return
  const work = `${directory}.${process.pid}`
  const container = (await run(['docker', 'create', image, 'true'])).trim()
  try {
    mkdirSync(work, { recursive: true })
    await run(['docker', 'cp', '--follow-link', `${container}:${from}/.`, `${work}/raw`], {
      failure: 'assets:',
    })
    for (const to of ['own', 'served']) copyMissingFiles(`${work}/raw`, `${work}/${to}`, () => true)
    await removeRecursively(`${work}/raw`)
    await renameDurably(work, directory).catch((failure: unknown) => {
      if (!existsSync(directory)) throw failure // Another deploy may have been faster.
    })
  } finally {
    await removeRecursively(work)
    await run(['docker', 'rm', '--volumes', container])
  }
}

/**
 * Copies the assets of the image in `from`, so that the container of the image in `to` serves them too.
 * Both arguments are directories that `copyAssetsFromImage` created.
 */
export function addServedAssets(from: string, to: string): void {
  copyMissingFiles(`${from}/own`, `${to}/served`, path => !MANIFEST.test(path))
}

function copyMissingFiles(from: string, to: string, isWanted: (path: string) => boolean): void {
  mkdirSync(to, { recursive: true })
  for (const entry of listTreeEntries(from)) {
    const target = `${to}/${entry.path}`
    if (!isWanted(entry.path) || existsSync(target)) continue
    if (entry.type === 'folder') mkdirSync(target)
    if (!isFile(entry)) continue
    copyFileSync(`${from}/${entry.path}`, target)
    chmodSync(target, 0o644)
  }
}

/**
 * Returns the real path of `directory`, which is relative to the directory `tree`, with all symlinks
 * resolved. Returns undefined if that path doesn't exist or is outside `tree`.
 */
function resolveDirectoryInTree(tree: string, directory: string): string | undefined {
  const real = existsSync(`${tree}/${directory}`) ? realpathSync(`${tree}/${directory}`) : ''
  return `${real}/`.startsWith(`${realpathSync(tree)}/`) ? real : undefined
}
