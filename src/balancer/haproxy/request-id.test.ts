// @module-tag system
import { afterEach, expect, test } from 'vitest'
import { endAll } from '../../../test/support/drivers/haproxy-rig.ts'
import { curl, serversWith, siteWith } from '../../../test/support/drivers/site.ts'
import { until } from '../../../test/harness/wait.ts'

afterEach(endAll)

const UUID = expect.stringMatching(/^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/) as unknown
const VISITOR = '127.0.8.1'
const PROXY = '127.0.9.1'

/**
 * Starts a site whose servers record every request ID header, however it is spelled. The first attempt
 * at `/again` gets no response.
 */
async function siteWithIds(trusted_proxies: readonly string[]) {
  const seen: string[] = []
  const servers = await serversWith(2, ({ url, rawHeaders, socket }, response) => {
    seen.push(...rawHeaders.filter((_, at) => /^x.request.id$/i.test(rawHeaders[at - 1] ?? '')))
    if (url === '/again' && seen.length === 1) socket.destroy()
    else response.setHeader('x-request-id', 'of-the-application').end()
  })
  const site = await siteWith(servers, { trusted_proxies: [...trusted_proxies] })
  /**
   * Sends a request, and checks that the response and the access log have the same ID.
   * @returns the logged ID and host, and the IDs that the servers received
   */
  const ask = async (url: string, from: string, ...headers: string[]) => {
    const count = site.requests().length
    const options = headers.flatMap(header => ['-H', header])
    const response = await curl('--include', '--interface', from, ...options, url)
    const ids = [...response.matchAll(/^x-request-id: (.*)\r$/gim)].map(([, id]) => id)
    await until(() => site.requests().length > count)
    const logged = site.requests().at(-1)
    expect(ids).toEqual(logged?.id === undefined ? [] : [logged.id])
    return { id: logged?.id, host: logged?.host, seen: seen.splice(0) }
  }
  return { ...site, ask }
}

test.each([[[]], [[PROXY]]])(
  'the application, the response and the log share one request ID that the client cannot set (trusted proxies: %j)',
  async proxies => {
    const { ask, http, https } = await siteWithIds(proxies)
    const forged = ['X-Request-Id: mine', 'X_Request_Id: mine', 'Host: Shop.Test:8080']
    const first = await ask(http, VISITOR, ...forged)
    const second = await ask(https, VISITOR, ...forged)
    for (const found of [first, second])
      expect(found).toEqual({ id: UUID, host: 'shop.test', seen: [found.id] })
    expect(first.id).not.toBe(second.id)
    const again = await ask(`${http}/again`, VISITOR, 'Host: [::1]:80')
    expect(again).toEqual({ id: UUID, host: '[::1]', seen: [again.id, again.id] })
    expect(await ask(http, VISITOR, 'Host: a" id=forged')).toEqual({ seen: [] })
  },
)

test('a request ID from a trusted proxy is kept, unless it is too long or could forge a field in the log', async () => {
  const { ask, http } = await siteWithIds([PROXY])
  const id = 'Root=1-67891233-abcdef012345678912345678'
  const headers = [`X-Request-Id: ${id}`, 'X_Request_Id: other', 'X-Forwarded-For: 203.0.113.5']
  expect(await ask(http, PROXY, ...headers)).toMatchObject({ id, seen: [id] })
  for (const ids of [[], ['a'.repeat(129)], ['a" host=b id=c'], ['a\tb'], ['äö'], ['good', 'b a d']]) {
    const found = await ask(http, PROXY, ...ids.map(given => `X-Request-Id: ${given}`))
    expect(found).toMatchObject({ id: UUID, seen: [found.id] })
  }
})

test('an access log line without a host or request ID is still parsed as a request', async () => {
  const { balancer } = await siteWith([])
  const line = '1798279200000 10.0.0.9 GET 200 4 -- web slot1 10.0.0.7:3000 "/cart"'
  for (const text of [line, `${line} host=- id=-`])
    expect(balancer.parseAccessLine(text)).toMatchObject({
      path: '/cart',
      host: undefined,
      id: undefined,
    })
})
