import { expect, test } from 'vitest'
import { ModelSite } from '../../../test/support/model-site.ts'

const withEnv = (env: object, more: object) => ({
  file: { services: { web: { build: 'make', command: 'serve', domains: '*', env, ...more } } },
})

test.for([
  [{}, { COLOR: 'blue' }, true],
  [{ build_env: ['MODE', 'VITE_*'] }, { COLOR: 'blue' }, false],
  [{ build_env: ['MODE', 'VITE_*'] }, { MODE: 'b' }, true],
  [{ build_env: ['MODE', 'VITE_*'] }, { VITE_TITLE: 'shop' }, true],
  [{ build_env: [] }, { MODE: 'b' }, false],
] as const)('with %j, setting %j builds again: %s (P49)', async ([more, change, builds]) => {
  const site = new ModelSite('lan')
  await site.run(withEnv({ MODE: 'a' }, more))
  const next = withEnv({ MODE: 'a', ...change }, more)
  expect(site.plan(next).steps.some(({ kind }) => kind === 'build')).toBe(builds)
  await site.run(next)
  expect(site.host('a').running('shop')?.settings.services['shop_web']?.env).toMatchObject(change)
})

test("a build doesn't get the variables that build_env leaves out (P49)", async () => {
  const site = new ModelSite('lan')
  await site.run()
  const { steps } = site.plan(withEnv({ MODE: 'for-build', KEY: 'hush' }, { build_env: 'MODE' }))
  const builds = JSON.stringify(steps.filter(({ kind }) => kind === 'build'))
  expect(builds).toContain('for-build')
  expect(builds).not.toContain('hush')
})
