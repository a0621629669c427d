import { execFileSync } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { expect, onTestFinished, test } from 'vitest'
import { freePort } from '../../../lab/harness/ports.ts'
import { programPath } from '../../../lab/harness/programs.ts'
import { TestProcess } from '../../../lab/harness/test-process.ts'
import { eventually } from '../../../lab/harness/wait.ts'
import { folderWith } from '../../../test/support/folder-with.ts'
import { readServerFiles } from '../../deploy/index.ts'
import { ownFolder } from '../../deploy/protocol/drivers/own-files.ts'
import { serverCommandOf } from './servers.ts'

const SITE = {
  'index.html': 'home',
  'about.html': 'about',
  'docs/index.html': 'docs',
  '.env': 'secret',
}

async function serve(
  files: Record<string, string>,
  domains = ['*'],
  root = '.',
  php?: { data: string[] },
) {
  programPath(php ? 'apache2' : 'nginx')
  const [folder, port] = [
    folderWith(files),
    await freePort('nginx', 20_000 + randomInt(10_000), ['127.0.0.1'], [], () => undefined),
  ]
  const service = php ? { php: root, ...php } : { static: root, domains, build: 'vite build' }
  const command = ['env', '-C', folder, ...(serverCommandOf(service, readServerFiles()) ?? [])]
  const asOwner =
    process.getuid?.() === 0
      ? ['sh', '-c', 'chown -R nobody "$0" && exec setpriv --reuid nobody "$@"', folder]
      : []
  const server = new TestProcess([...asOwner, ...command], {
    PORT: String(port),
    TMPDIR: `${folder}/.tmp`,
  })
  onTestFinished(async () => void (await server.end('SIGTERM')))
  const get = (path: string, accept = '*/*') =>
    fetch(`http://127.0.0.1:${port}${path}`, { headers: { accept }, redirect: 'manual' })
  await eventually(() => get('/'), Boolean)
  const ask = async (path: string, accept?: string) => {
    const response = await get(path, accept)
    return `${response.status} ${response.headers.get('location') ?? (await response.text()).trim().replace(/<html>[^]*/, '')}`.trim()
  }
  return { get, ask }
}

test('a single-page application answers each page, but no missing script', {
  tags: 'system',
}, async () => {
  const { ask } = await serve(SITE)
  expect(await ask('/')).toBe('200 home')
  expect(await ask('/about')).toBe('200 about')
  expect(await ask('/docs?a=1')).toBe('302 /docs/?a=1')
  expect(await ask('/docs/')).toBe('200 docs')
  expect(await ask('/orders/7')).toBe('200 home')
  expect(await ask('/users/ada.lovelace', 'text/html')).toBe('200 home')
  expect(await ask('/assets/index-12345678.js')).toMatch(/^404/)
  expect(await ask('/.env', 'text/html')).toBe('404')
})

test('a site with 404.html shows that for a missing page', { tags: 'system' }, async () => {
  const { ask } = await serve({ ...SITE, '404.html': 'lost' })
  expect(await ask('/orders/7', 'text/html')).toBe('404 lost')
  expect(await ask('/docs/')).toBe('200 docs')
})

test('a site below a path of its domain finds its files, and redirects within that path', {
  tags: 'system',
}, async () => {
  const { ask } = await serve(SITE, ['shop.example.org/help'])
  expect(await ask('/help/about')).toBe('200 about')
  expect(await ask('/help%0a')).toBe('400')
  expect(await ask('/help')).toBe('302 /help/')
  expect(await ask('/help/')).toBe('200 home')
  expect(await ask('/help/docs')).toBe('302 /help/docs/')
})

test('browsers keep only the files with a hash in their names', { tags: 'system' }, async () => {
  const names = [
    'assets/index-Ab3_x-9Z.js',
    'assets/js/Carousel.js',
    'assets/photo-20260101.jpg',
    'app-12345678.js',
  ]
  const { get } = await serve({
    ...SITE,
    ...Object.fromEntries(names.map(name => [name, 'x'.repeat(100)])),
  })
  const responses = await Promise.all(
    [...names, 'assets/gone-12345678.js'].map(name => get(`/${name}`)),
  )
  expect(responses.map(({ headers }) => headers.get('cache-control'))).toEqual([
    'public, max-age=31536000, immutable',
    'no-cache',
    'no-cache',
    'no-cache',
    null,
  ])
  expect(responses[0]?.headers.get('content-encoding')).toBe('gzip')
})

test("browsers also keep the files of a site that is only the bundler's folder", {
  tags: 'system',
}, async () => {
  const { get } = await serve({ '_nuxt/BscPB0Ol.js': 'x' }, ['shop.example.org/_nuxt'], '_nuxt')
  expect((await get('/_nuxt/BscPB0Ol.js')).headers.get('cache-control')).toContain('immutable')
})

test('nginx itself accepts the file with its settings', { tags: 'system' }, () => {
  const settings = `${ownFolder()}/packaging/servers/nginx.conf`
  expect(() =>
    execFileSync(programPath('nginx'), ['-tq', '-e', 'stderr', '-p', folderWith({}), '-c', settings]),
  ).not.toThrow()
})

test.for([[], ['users.json', 'uploads']])(
  'Apache runs PHP, and protects the data %j',
  { tags: 'system' },
  async data => {
    const script = '<?php echo 6 * 7;'
    const files = {
      'index.php': script,
      'uploads/a.php': script,
      'uploads/a.txt': 'a',
      'users.json': '[]',
      'shop.sqlite': 'x',
      '.env': 'x',
    }
    const { ask, get } = await serve(files, ['*'], '.', { data })
    expect([await ask('/orders/7'), await ask('/uploads/a.txt')]).toEqual(['200 42', '200 a'])
    for (const path of ['/.env', '/shop.sqlite']) expect((await get(path)).status).toBe(403)
    for (const path of ['/users.json', '/uploads/a.php'])
      expect((await get(path)).status).toBe(data.length > 0 ? 403 : 200)
  },
)
