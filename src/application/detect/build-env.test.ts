import { expect, test } from 'vitest'
import { offerFor } from '../../../test/support/offer-for.ts'

const node = (scripts: object, dependencies = {}) => ({
  'package.json': { scripts: { start: 'node app.js', ...scripts }, dependencies },
  '.env': 'COLOR=blue\nNEXT_PUBLIC_TITLE=shop',
})

test.for([
  ['only installs', node({}), ['NODE_ENV']],
  ['compiles TypeScript', node({ build: 'rimraf dist && tsc' }), ['NODE_ENV']],
  [
    'runs a script after installing',
    node({ postinstall: 'node setup.js' }),
    ['NODE_ENV', 'COLOR', 'NEXT_PUBLIC_TITLE'],
  ],
  [
    'renders pages',
    node({ build: 'next build' }, { next: '1' }),
    ['NODE_ENV', 'COLOR', 'NEXT_PUBLIC_*'],
  ],
] as const)('a build that %s gets the variables that it may read (P49)', async ([, files, names]) => {
  expect((await offerFor(files)).services['web']).toMatchObject({ build_env: names })
})

test('variables with two underscores point to the new database (P40)', async () => {
  const { services } = await offerFor({
    'requirements.txt': 'fastapi\nasyncpg',
    'main.py': 'app = FastAPI()',
    '.env.example': 'DB__HOST=localhost\nDB__PORT=5544\nDB__PASSWORD=x',
  })
  expect(services['web']?.['env']).toEqual({
    FORWARDED_ALLOW_IPS: '*',
    DB__HOST: '${DB_SERVICE_HOST}',
    DB__PORT: '${DB_SERVICE_PORT}',
    DB__PASSWORD: '${SHOP_DB_PASSWORD}',
  })
})
