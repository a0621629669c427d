/**
 * Tests that a bind mount never follows a path that an application can change (S67).
 * @module-tag root
 */
import { existsSync } from 'node:fs'
import { expect, test } from 'vitest'
import { folderWith } from '../../../../test/support/folder-with.ts'
import { shellIn, USER, volumesIn } from '../../../../test/support/volume-host.ts'
import { detectDataMounts, filterWritableMounts } from '../mounts.ts'
import { VolumeGuard } from './guard.ts'

function makeHost() {
  const root = folderWith({ 'private/key': 'secret' })
  const sh = shellIn(root)
  sh('chmod 755 .; mkdir -p srv apps/shop apps/blog')
  const applicationNamed = (name: string) => {
    const volumes = volumesIn(`${root}/apps/${name}`)
    /** @param paths the bind mounts below `root`, each optionally followed by `:ro` */
    const toLines = (paths: string[]) => paths.map(path => `${root}/${path.replace(/:|$/, ':/x$&')}`)
    const start = (...paths: string[]) => {
      const lines = toLines(paths)
      const mounts = filterWritableMounts(detectDataMounts({ volumes: lines }))
      const user = { service: 'web', mounts, lines, volumes }
      return new VolumeGuard(volumes.docker).startServiceIfSafe(user, async () => 'started')
    }
    const findUnsafe = (paths: string[], others: string[] = []) =>
      volumes
        .findUnsafeMounts(toLines(paths), toLines(others))
        .map(({ path, parent }) => `${path} in ${parent}`.replaceAll(`${root}/`, ''))
    return { volumes, start, findUnsafe }
  }
  return { root, sh, shop: applicationNamed('shop'), blog: applicationNamed('blog') }
}

test.for(['shop', 'blog'] as const)(
  'a symlink in a writable bind mount of shop is not followed for %s (S67)',
  async name => {
    const host = makeHost()
    const { volumes, start } = host[name]
    await host.shop.start('srv/shop')
    host.sh('ln -s ../../private srv/shop/uploads')
    const path = `${host.root}/srv/shop/uploads`
    expect((await volumes.inspect(path)).directory).toBeUndefined()
    await expect(volumes.open(path)).rejects.toThrow('symlink')
    await expect(volumes.create(`${path}/new`)).rejects.toThrow('symlink')
    await expect(start('srv/shop/uploads/key:ro')).rejects.toThrow('symlink')
    expect(existsSync(`${host.root}/private/new`)).toBe(false)
  },
)

test.for([
  ["belongs to an application's user", `mkdir srv/home; chown ${USER} srv/home`],
  ["the application's group can write", 'install -d -m 775 -g nogroup srv/home'],
  ['everybody can write', 'mkdir -m 777 srv/home'],
  [
    "is a container's volume",
    'mkdir -p volumes/shop_data/_data; ln -s ../volumes/shop_data/_data srv/home',
  ],
  ['was a bind mount before it was renamed', 'mv srv/shop srv/home'],
] as const)('a symlink in a directory that %s is not followed (S67)', async ([, prepare]) => {
  const { root, sh, shop, blog } = makeHost()
  await shop.start('srv/shop')
  sh(`${prepare}; ln -s ${root}/private srv/home/link`)
  await expect(blog.start('srv/home/link:ro')).rejects.toThrow('symlink')
})

test('nested bind mounts that already exist keep starting, until a symlink is planted (S67)', async () => {
  const { sh, shop, blog } = makeHost()
  sh('mkdir -p srv/shop/uploads srv/shop/conf')
  const start = () => shop.start('srv/shop', 'srv/shop/uploads', 'srv/shop/conf:ro')
  expect([await start(), await start()]).toEqual(['started', 'started'])
  sh('rmdir srv/shop/conf; ln -s ../../private srv/shop/conf')
  await expect(start()).rejects.toThrow('srv/shop/conf')

  // The planted link must not make the rest of the host count as writable.
  sh('rmdir srv/shop/uploads; ln -s / srv/shop/uploads; mkdir disk; ln -s ../disk srv/blog')
  expect(await blog.start('srv/blog')).toBe('started')
})

test("the operator's own symlink is followed, and so can't hide a nested mount (S67)", async () => {
  const { root, sh, shop, blog } = makeHost()
  sh(`mkdir disk; ln -s ${root}/disk srv/data`)
  expect(await shop.start('srv/data/shop')).toBe('started')
  expect(blog.findUnsafe(['srv/data/blog', 'disk/shop/a', 'srv/data/shop/b'])).toEqual([
    'disk/shop/a in disk/shop',
    'srv/data/shop/b in disk/shop',
  ])
})

test.for<[string, string[], string[], string[]]>([
  ['side by side', ['srv/a', 'srv/ab', 'srv/shop'], [], []],
  ['inside a read-only mount', ['srv/a:ro', 'srv/a/b'], [], []],
  ['inside a mount of the same release', ['srv/a', 'srv/a/b/c:ro'], [], ['srv/a/b/c in srv/a']],
  ['inside a mount that no release uses any more', ['srv/shop/b'], [], ['srv/shop/b in srv/shop']],
  ["inside another application's mount", ['srv/a/b'], ['srv/a'], ['srv/a/b in srv/a']],
  ["around another application's mount", ['srv/a'], ['srv/a/b:ro'], ['srv/a/b in srv/a']],
  ["next to another application's nested mounts", ['srv/b'], ['srv/a', 'srv/a/b'], []],
])('a deploy finds the unsafe ones among bind mounts %s (S67)', async ([, own, others, unsafe]) => {
  const { shop, blog } = makeHost()
  await shop.start('srv/shop')
  expect(blog.findUnsafe(own, others)).toEqual(unsafe)
})

test("other users can't read a new bind mount, but a container's user can enter it (S67)", async () => {
  const { root, sh, shop } = makeHost()
  await shop.start('srv/shop/uploads', 'srv/media')
  sh('echo photo | tee srv/shop/uploads/a >srv/media/a; mkdir inside')
  const asUser = `setpriv --reuid=${USER} --regid=nogroup --clear-groups`
  expect(() => sh(`${asUser} cat ${root}/srv/shop/uploads/a 2>&1`)).toThrow()
  expect(() => sh(`${asUser} ls ${root}/srv/media 2>&1`)).toThrow()
  for (const path of ['srv/shop/uploads', 'srv/media'])
    expect(sh(`unshare -m sh -c 'mount --bind ${path} inside; ${asUser} cat inside/a'`)).toBe('photo')
})

test('a new directory that is a mount itself can be entered, and an existing one keeps its mode', async () => {
  const { root, sh, shop } = makeHost()
  await shop.volumes.create(`${root}/srv/site/uploads`, [`${root}/srv/site`])
  expect(sh('stat -c %a srv srv/site srv/site/uploads')).toBe('755\n711\n711')
})
