/**
 * Uses a real HAProxy to check that the recipes in docs/guides/load-balancing.md do what their titles
 * say.
 */
// @module-tag system
import { readFileSync } from 'node:fs'
import { afterEach, expect, test } from 'vitest'
import { parse } from 'yaml'
import { endAll } from '../../../test/support/drivers/haproxy-rig.ts'
import { curl, serversWith, siteWith, STATUS } from '../../../test/support/drivers/site.ts'

afterEach(endAll)

const PAGE = readFileSync(new URL('../../../docs/guides/load-balancing.md', import.meta.url), 'utf8')

interface Extra {
  readonly global: string
  readonly frontends: { readonly http: string[] }
}

function extraOf(title: string): Extra {
  const [, yaml = ''] = new RegExp(`### ${title}\\n.*?\`\`\`yaml\\n(.*?)\`\`\``, 's').exec(PAGE) ?? []
  return (parse(yaml) as { balancer: { extra: Extra } }).balancer.extra
}

test('a restricted path is refused however it is spelled', async () => {
  const servers = await serversWith(1, (_, response) => response.end())
  const www = extraOf('Restrict a path to your own network').frontends.http
  const site = await siteWith(servers, { extra: { frontends: { www } } })
  for (const path of [
    '/admin',
    '/Admin/x',
    '//admin',
    '/%61dmin',
    '/%2fadmin',
    '/./admin',
    '/a/../admin',
    '/admin/%zz',
  ])
    expect([path, await curl(...STATUS, '--path-as-is', `${site.http}${path}`)]).toEqual([
      path,
      expect.stringMatching(/^40[03]/),
    ])
  expect(await curl(...STATUS, `${site.http}/shop/admin`)).toBe('200 ')
})

test('a header name keeps its case, and a large cookie is accepted', async () => {
  const servers = await serversWith(1, ({ rawHeaders }, response) =>
    response.setHeader('set-cookie', 'x'.repeat(20_000)).end(rawHeaders.join()),
  )
  const cases = extraOf('Preserve the case of header names')
  const cookies = extraOf('Large cookies')
  const site = await siteWith(servers, { extra: { ...cases, global: [cases.global, cookies.global] } })
  expect(await curl('-H', 'SOAPAction: a', site.http)).toContain('SOAPAction')
})
