/** Tests that a proposed file agrees with itself, and works in production. */
import { expect, test } from 'vitest'
import { offerFor } from '../../../test/support/offer-for.ts'
import { readApplication, withSecrets } from '../index.ts'

const node = (scripts: object, dependencies = {}) => ({
  'package.json': { scripts: { start: 'node app.js', ...scripts }, dependencies },
  'app.js': 'process.env.PORT',
})

test("an example file's values are suggestions, unless Muster has a production value (P41)", async () => {
  const example = 'LOG_LEVEL=debug\nRATE_LIMIT=2 # low\nDEBUG=true\nCACHE_STORE=database'
  const { services, text } = await offerFor({ ...node({}), '.env.example': example })
  expect(services['web']?.['env']).toEqual({
    NODE_ENV: 'production',
    DEBUG: 'false',
    CACHE_STORE: 'database',
  })
  expect(text).toContain('#   LOG_LEVEL: debug\n#   RATE_LIMIT: 2\n')
})

test('a script that needs a .env file gets an empty one (P42)', async () => {
  const { services } = await offerFor(node({ migrate: 'node --env-file=.env m.js' }))
  expect(services['web']?.['build']).toContain('&& touch .env')
})

test('pm2 in a Procfile is replaced, or reported (P43)', async () => {
  const Procfile = 'web: pm2 start a.js --no-daemon\nworker: pm2-runtime ecosystem.config.js'
  const { services, open } = await offerFor({ ...node({}), Procfile })
  expect(services['web']?.['command']).toBe('node a.js')
  expect(open).toContain('worker starts pm2')
})

test('ALLOWED_HOSTS follows the domains (P46)', async () => {
  const { text } = await offerFor({ ...node({}), '.env.example': 'ALLOWED_HOSTS=localhost' })
  const edited = text.replace(
    '[shop.example.org]',
    '[shop.example.org, "*.shop.org", http://b.org/x, "*"]',
  )
  const { application } = withSecrets(
    readApplication([{ path: 'muster.yaml', text: edited }], {}),
    {},
    String,
  )
  expect(application.services[0]?.settings.env).toMatchObject({
    ALLOWED_HOSTS: 'shop.example.org,.shop.org,b.org',
  })
  expect(application.secrets).toEqual([])
})

test.for([
  [node({ build: 'astro build' }, { astro: '1' }), false],
  [{ 'index.html': '', 'about.html': '' }, false],
  [{ ...node({ start: undefined, build: 'vite build' }, { vite: '1' }), 'index.html': '' }, undefined],
] as const)('the static site %j gets spa: %s (P48)', async ([files, spa]) => {
  expect((await offerFor(files)).services['web']?.['spa']).toBe(spa)
})
