import { execFileSync } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { mkdirSync, readdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { findInstallDirectory, buildScriptCommand } from '../../base/tools/index.ts'
import { findFreePort } from '../../sandbox/drivers/ports.ts'
import { programPath } from '../../../test/harness/programs.ts'
import { TestProcess } from '../../../test/harness/test-process.ts'
import { eventually } from '../../../test/harness/wait.ts'
import { folderWith } from '../../../test/support/folder-with.ts'
import { readWebServerFiles } from '../../deploy/index.ts'
import type { DeclaredService } from '../../replicas/applications/schema.ts'
import { buildWebServerCommand } from './servers.ts'

const SITE = {
  'index.html': 'home',
  'about.html': 'about',
  'docs/index.html': 'docs',
  '.env': 'secret',
}

const SCRIPT = '<?php echo 6 * 7;'
const LEAK = 'Header always set X-Leak yes'

/**
 * Starts nginx or Apache for a site with these files. `DATA_DIR` is `../data`.
 * @param files the contents of each path. Contents that begin with `-> ` create a symlink.
 */
async function serve(
  files: Record<string, string>,
  keys: Partial<DeclaredService> = {},
  othersData: string[] = [],
) {
  programPath(keys.php ? 'apache2' : 'nginx')
  const folder = folderWith({})
  const port = await findFreePort(
    'nginx',
    20_000 + randomInt(10_000),
    ['127.0.0.1'],
    [],
    () => undefined,
  )
  const app = `${folder}/app`
  const add = (more: typeof files) => {
    for (const [path, text] of Object.entries(more)) {
      mkdirSync(dirname(join(app, path)), { recursive: true })
      if (text.startsWith('-> ')) symlinkSync(text.slice(3), join(app, path))
      else writeFileSync(join(app, path), text)
    }
  }
  add(files)
  const service = {
    name: 'web',
    static: '.',
    domains: ['*'],
    build: 'vite build',
    assets: undefined,
    settings: {},
    ...keys,
  }
  const services = [service, { ...service, data: othersData }]
  linkData(folder, typeof keys.data === 'object' ? keys.data : [])
  const command = [
    'env',
    '-C',
    app,
    ...(buildWebServerCommand(service, readWebServerFiles(), services) ?? []),
  ]
  const asOwner =
    process.getuid?.() === 0
      ? ['sh', '-c', 'chown -R nobody "$0" && exec setpriv --reuid nobody "$@"', folder]
      : []
  const server = new TestProcess([...asOwner, ...command], {
    PORT: String(port),
    TMPDIR: `${folder}/.tmp`,
  })
  onTestFinished(async () => {
    await server.killAndWait('SIGTERM')
  })
  const get = (path: string, accept = '*/*') =>
    fetch(`http://127.0.0.1:${port}${path}`, { headers: { accept }, redirect: 'manual' })
  await eventually(() => get('/'), Boolean)
  const ask = async (path: string, accept?: string) => {
    const response = await get(path, accept)
    return `${response.status} ${response.headers.get('location') ?? (await response.text()).trim().replace(/<html>[^]*/, '')}`.trim()
  }
  /**
   * Requests the whitespace-separated paths, and returns the body of each response that is not a 403 or 404.
   */
  const served = async (paths: string) => {
    const bodies: Record<string, string> = {}
    for (const path of paths.split(/\s+/)) {
      const response = await get(path)
      expect.soft(response.headers.has('x-leak'), path).toBe(false)
      if (![403, 404].includes(response.status)) bodies[path] = await response.text()
    }
    return bodies
  }
  return { get, ask, add, served }
}

function linkData(folder: string, paths: readonly string[]): void {
  execFileSync('env', [
    '-C',
    `${folder}/app`,
    ...buildScriptCommand('link-data.sh', `${folder}/data`, ...paths),
  ])
}

/** Returns a file for each of the whitespace-separated paths. Each file contains its own path. */
function filesAt(paths: string): Record<string, string> {
  return Object.fromEntries(paths.split(/\s+/).map(path => [path, path]))
}

test('a single-page application serves index.html for any page, but responds with 404 for a missing script', {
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

test('with spa: false, a missing page answers 404 (P48)', { tags: 'system' }, async () => {
  const { ask } = await serve(SITE, { spa: false })
  expect(await ask('/orders/7', 'text/html')).toMatch(/^404/)
  expect(await ask('/about', 'text/html')).toBe('200 about')
})

test('a site with a 404.html serves it for missing pages', { tags: 'system' }, async () => {
  const { ask } = await serve({ ...SITE, '404.html': 'lost' })
  expect(await ask('/orders/7', 'text/html')).toBe('404 lost')
  expect(await ask('/docs/')).toBe('200 docs')
})

test('a site under a path prefix serves its files, and redirects within that prefix', {
  tags: 'system',
}, async () => {
  const { ask } = await serve(SITE, { domains: ['shop.example.org/help'] })
  expect(await ask('/help/about')).toBe('200 about')
  expect(await ask('/help%0a')).toBe('400')
  expect(await ask('/help')).toBe('302 /help/')
  expect(await ask('/help/')).toBe('200 home')
  expect(await ask('/help/docs')).toBe('302 /help/docs/')
})

test('only files with a hash in their names are cached as immutable', { tags: 'system' }, async () => {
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

test("hashed files are also cached as immutable if the site consists only of the bundler's directory", {
  tags: 'system',
}, async () => {
  const { get } = await serve(
    { '_nuxt/BscPB0Ol.js': 'x' },
    { domains: ['shop.example.org/_nuxt'], static: '_nuxt' },
  )
  expect((await get('/_nuxt/BscPB0Ol.js')).headers.get('cache-control')).toContain('immutable')
})

test('nginx accepts the bundled nginx.conf', { tags: 'system' }, () => {
  const settings = `${findInstallDirectory()}/packaging/servers/nginx.conf`
  expect(() =>
    execFileSync(programPath('nginx'), ['-tq', '-e', 'stderr', '-p', folderWith({}), '-c', settings]),
  ).not.toThrow()
})

const SERVERS = ['static', 'php']
const SYSTEM = { tags: 'system' }

test.for(SERVERS)(
  "`%s: .` serves the site's public files, but not its configuration, source code or private data",
  SYSTEM,
  async server => {
    const open = '/a.css /vendor/a.js /prism.php.js /robots.txt /.well-known/a /uploads/a.docx'
    const closed = `/.env /staging.yaml /staging.env /shop.sqlite /config.php.bak /config.php.txt /config.ini /composer.lock
    /Dockerfile /a.phps /vendor/a.php /counter /data/users.json /data/a.txt /others/a.txt /uploads/a.php`
    const keys = { [server]: '.', data: ['counter', 'data', 'uploads'], publicData: ['uploads'] }
    const { served } = await serve(filesAt(`${open} ${closed}`), keys, ['others'])
    expect(await served(`${open} ${closed}`)).toEqual(filesAt(open))
  },
)

test.for(SERVERS)(
  'with %s, a symlink is followed only into the served directory or into public data',
  SYSTEM,
  async server => {
    const { served, add } = await serve(
      {
        ...filesAt(
          'public/v2/a.bin public/v2/a.html public/.env public/a.php secret.txt store/a.txt store/open/a.png',
        ),
        'public/latest': '-> v2',
        'public/en': '-> .',
        'public/é "$a;#\\': '-> v2',
        'public/docs/index.html': '-> ../v2/a.html',
        'public/storage': '-> ../store/open',
        'public/all': '-> ../../data',
        'public/.a/b': '-> ../../store',
        'public/up': '-> ..',
        'public/loop': '-> loop',
        'public/v2/out.txt': '-> /etc/passwd',
        'public/v2/index.html': '-> /etc/passwd',
        'public/env.txt': '-> .env',
        'public/source.txt': '-> a.php',
        'store/.htaccess': LEAK,
      },
      { [server]: 'public', data: ['store'], publicData: ['store/open'] },
    )
    add({
      'store/open/late.txt': '-> ../a.txt',
      'store/open/b/up': '-> ../..',
      'public/late': '-> /etc',
    })
    const odd = `/${encodeURIComponent('é "$a;#\\')}/a.bin`
    expect(await served(`/latest/a.bin ${odd} /docs/ /storage/a.png /en/storage/a.png`)).toEqual({
      '/latest/a.bin': 'public/v2/a.bin',
      [odd]: 'public/v2/a.bin',
      '/docs/': 'public/v2/a.html',
      '/storage/a.png': 'store/open/a.png',
      '/en/storage/a.png': 'store/open/a.png',
    })
    const closed = `/all/store/a.txt /en/en/en/all/store/a.txt /up/secret.txt /v2/out.txt //latest//out.txt /v2/ /env.txt
    /source.txt /storage/late.txt /storage/b/up/a.txt /late/passwd /.send /.a/b/a.txt`
    expect(await served(closed)).toEqual({})
  },
)

test.for(SERVERS)(
  'with %s, the served directory can only be a symlink if it points to public data',
  SYSTEM,
  async server => {
    const out = await serve({ public: '-> /etc' }, { [server]: 'public' })
    expect(await out.served('/passwd')).toEqual({})
    const media = await serve(
      { 'media/a.png': 'a' },
      { [server]: 'media', data: ['media'], publicData: ['media'] },
    )
    expect(await media.ask('/a.png')).toBe('200 a')
  },
)

test('a symlinked 404.html cannot expose a file outside a static site', SYSTEM, async () => {
  const { ask } = await serve({ '404.html': '-> /etc/passwd' })
  expect(await ask('/orders/7')).toBe('404')
})

test(
  'Apache runs every type of PHP file, but runs files in data directories only if `executable_data` allows it',
  SYSTEM,
  async () => {
    const scripts = `public/view.phtml public/a.phar public/a.php.bak public/plugins/a.php storage/public/a.php
    storage/public/a.PHP storage/public/a.phtml storage/public/b/index.php storage/public/page.html`
    const { ask, served } = await serve(
      {
        ...Object.fromEntries(scripts.split(/\s+/).map(path => [path, SCRIPT])),
        'public/index.php': 'home',
        'public/storage': '-> ../storage/public',
        'public/.htaccess': `Options +FollowSymLinks +MultiViews +Indexes
        AddType application/x-httpd-php .php
        RewriteEngine On
        RewriteRule ^files/(.*) storage/$1 [L]
        <FilesMatch "php|html">
          SetHandler application/x-httpd-php
          Require all granted
        </FilesMatch>`,
      },
      {
        php: 'public',
        data: ['storage', 'public/plugins'],
        publicData: ['storage/public'],
        executableData: ['public/plugins'],
      },
    )
    for (const path of ['/', '/orders/7.log', '/index.php/a', '/storage/missing.png', '/storage/a'])
      expect.soft(await ask(path), path).toBe('200 home')
    for (const path of ['/view.phtml', '/a.phar', '/plugins/a.php'])
      expect.soft(await ask(path), path).toBe('200 42')
    const paths =
      '/a.php.bak /storage/a.php /storage/a.php/x.png /storage/a.PHP /storage/a.phtml /storage/b/ /files/a.php /files/page.html'
    expect(await served(paths)).toEqual({ '/files/page.html': SCRIPT })
  },
)

test(
  'an .htaccess file in a data directory is not applied, but if it denies access, the directory is not served',
  SYSTEM,
  async () => {
    const open = '/uploads/a.png /plugins/a.css'
    const closed =
      '/uploads/old/a.pdf /uploads/b/new/c/a.pdf /uploads/some/a.pdf /staff/uploads/a.pdf /uploads/few/a.pdf /uploads/gate/a.pdf'
    const publicData = ['uploads', 'staff/uploads']
    const { served, add } = await serve(
      { ...filesAt(`${open} ${closed}`), 'staff/.htaccess': 'Require ip 192.0.2.1' },
      { php: '.', data: [...publicData, 'plugins'], publicData, executableData: ['plugins'] },
    )
    add({
      'uploads/.htaccess': `${LEAK}\n<Files *.php>\nDeny from all\n</Files>`,
      'plugins/.htaccess': LEAK,
      'uploads/few/.htaccess': 'Order allow,deny\nAllow from 192.0.2.1',
      'uploads/gate/.htaccess': 'RewriteRule ^ /index.php [L]',
      'uploads/old/.htaccess': 'deny from all',
      'uploads/b/new/.htaccess': '<IfModule mod_authz_core.c>\n  Require all denied\n</IfModule>',
      'uploads/some/.htaccess': '<FilesMatch "\\.(php|pdf)$">\nRequire all denied\n</FilesMatch>',
      'staff/uploads/.htaccess': 'Require all granted',
    })
    expect(await served(`${open} ${closed}`)).toEqual(filesAt(open))
  },
)

test.for(SERVERS)(
  'with %s, neither a directory index nor a rewrite rule can expose files outside public data',
  SYSTEM,
  async server => {
    const { served, add } = await serve(
      {
        ...filesAt('secret.txt public/up/a.png public/own/index.html'),
        '../data/public/swapped': '-> /etc',
        'public/.htaccess': 'RewriteEngine On\nRewriteRule ^up/x$ up/b/index.html',
      },
      {
        [server]: 'public',
        data: ['public/up', 'public/own', 'public/swapped'],
        publicData: ['public/up', 'public/swapped'],
      },
    )
    add({ 'public/up/b/index.html': '-> /etc/passwd' })
    expect(await served('/up/a.png /up/b/ /up/x /own/ /swapped/passwd')).toEqual({
      '/up/a.png': 'public/up/a.png',
    })
  },
)

test('the first copy into DATA_DIR does not delete files that are already there', () => {
  const folder = folderWith(filesAt('app/uploads/a.png data/uploads.new'))
  linkData(folder, ['uploads'])
  expect(readdirSync(`${folder}/data`).sort()).toEqual(['uploads', 'uploads.new'])
})
