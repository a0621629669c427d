/** The recipes of docs/guides/requests.md do what their titles say, on a real HAProxy. */
// @module-tag system
import { readFileSync } from 'node:fs'
import { afterEach, expect, test } from 'vitest'
import { parse } from 'yaml'
import { endAll } from '../../../test/support/drivers/haproxy-rig.ts'
import { curl, serversWith, siteWith, STATUS } from '../../../test/support/drivers/site.ts'

afterEach(endAll)

const PAGE = readFileSync(new URL('../../../docs/guides/requests.md', import.meta.url), 'utf8')
const HTML = '<p>hello</p>'.repeat(500)
const header = (name: string) => ['--output', '/dev/null', '--write-out', `%header{${name}}`]

interface Extra {
  readonly global: string
  readonly frontends: { readonly http: string[] }
}

function extraOf(title: string): Extra {
  const [, yaml = ''] = new RegExp(`### ${title}\\n.*?\`\`\`yaml\\n(.*?)\`\`\``, 's').exec(PAGE) ?? []
  return (parse(yaml) as { balancer: { extra: Extra } }).balancer.extra
}

async function siteWithRecipes(...titles: string[]) {
  const servers = await serversWith(1, (_, response) =>
    response.setHeader('content-type', 'text/html').end(HTML),
  )
  return await siteWith(servers, {
    extra: { frontends: { www: titles.flatMap(title => extraOf(title).frontends.http) } },
  })
}

test('www is redirected, pages are compressed, and only HTTPS has HSTS', async () => {
  const site = await siteWithRecipes('Redirect from www', 'Compression', 'HSTS')
  expect(await curl(...header('location'), '-H', 'Host: WWW.example.org', `${site.http}/a?b=1`)).toBe(
    'https://example.org/a?b=1',
  )
  expect(await curl(...header('content-encoding'), '--compressed', site.https)).toBe('gzip')
  expect(await curl('--compressed', '--data', 'x=1', site.https)).toBe(HTML)
  const hsts = (url: string) => curl(...header('strict-transport-security'), url)
  expect([await hsts(site.https), await hsts(site.http)]).toEqual(['max-age=31536000', ''])
})

test('only the right user with the right password gets in, and only over HTTPS', async () => {
  const site = await siteWithRecipes('A password')
  const as = (user: string) => curl(...STATUS, '--user', user, site.https)
  const wrong = await Promise.all([
    curl(...STATUS, site.https),
    as('anna:horse'),
    as('bob:correct horse'),
  ])
  expect([...wrong, await as('anna:correct horse')]).toEqual(['401 ', '401 ', '401 ', '200 '])
  expect(await curl(...STATUS, site.http)).toBe('308 ')
})

test('an address that sends too many requests gets 429, and another one does not', async () => {
  const site = await siteWithRecipes('A rate limit')
  const statuses = await curl(...STATUS, `${site.https}/[1-1000]`)
  expect(statuses).toMatch(/^(200 ){100}.*429/)
  expect(await curl(...STATUS, '--interface', '127.0.8.2', site.https)).toBe('200 ')
})

test('a closed path is closed in each spelling', async () => {
  const site = await siteWithRecipes('A path for your own network')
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

test('a header name keeps its case, and a large cookie passes', async () => {
  const servers = await serversWith(1, ({ rawHeaders }, response) =>
    response.setHeader('set-cookie', 'x'.repeat(20_000)).end(rawHeaders.join()),
  )
  const [cases, cookies] = [extraOf('Upper case in header names'), extraOf('Large cookies')]
  const site = await siteWith(servers, { extra: { ...cases, global: [cases.global, cookies.global] } })
  expect(await curl('-H', 'SOAPAction: a', site.http)).toContain('SOAPAction')
})
