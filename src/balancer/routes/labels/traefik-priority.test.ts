/**
 * Tests that when two Traefik rules match a request, the load balancer chooses the same one as Traefik
 * would.
 */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { balancer } from '../../haproxy/config/schema.ts'
import { admitClaims } from '../admission.ts'
import { coversHost, coversPath } from '../route-group.ts'
import { parseContainerLabels } from './read-container.ts'
import { formatLabelProblems } from './parsed-labels.ts'
import { buildRouteGroups } from './route-groups.ts'
import { applyTraefikPriorities } from './traefik-priority.ts'

/** The labels of each container's only router, without the prefix `traefik.http.routers.NAME.`. */
type Routers = Record<string, Record<string, string>>

const OWN = balancer.parse({})
const ANY = 'HostRegexp(`^.+\\.a\\.org$`)'

function hostWith(routers: Routers, stopped = '') {
  const containers = applyTraefikPriorities(
    Object.entries(routers).map(([name, keys]) => {
      const own = Object.entries(keys).map(([key, value]) => [
        `traefik.http.routers.${name}.${key}`,
        value,
      ])
      const labels = { 'traefik.enable': 'true', ...Object.fromEntries(own) }
      const notRunningReason = name === stopped ? { code: 'container-stopped' } : undefined
      return {
        name,
        notRunningReason,
        reading: parseContainerLabels({ name, labels, env: {}, ports: [80] }),
      }
    }),
  )
  const claims = buildRouteGroups(containers).map(group => ({ ...group, member: 'lb' }))
  const facts = { self: 'lb', dashboardHost: undefined, formerHosts: [], usedPools: [] }
  const { settings } = admitClaims(OWN, { ...facts, claims, refusedByHaproxy: new Map() })
  const routes = Object.values(settings.frontends).flatMap(frontend => frontend.routes)
  return {
    readingOf: (name: string) => containers.find(container => container.name === name)?.reading,
    targetOf(name: string, path: string) {
      const { pool } =
        routes.find(
          route =>
            route.host.some(host => coversHost(host, name)) && coversPath(route.path ?? '', `${path}$`),
        ) ?? {}
      return claims.find(claim => pool !== undefined && claim.pool === pool)?.container ?? 'nobody'
    },
  }
}

const api = { rule: 'Host(`a.org`) && PathPrefix(`/api`)' }

test('the longer rule gets the requests, and a warning for the other container explains why', () => {
  const host = hostWith({ api, shop: { rule: 'Host(`a.org`) || Host(`www.shop.a.org`)' } })
  expect(host.targetOf('a.org', '/api')).toBe('shop')
  expect(host.readingOf('api')?.servers).toEqual([])
  expect(formatLabelProblems(host.readingOf('api')?.problems ?? [])).toEqual([
    'traefik.http.routers.api.priority: router shop of container shop takes precedence for a.org, as in Traefik: ' +
      "its priority is 39, and this router's is 35. To change that, give this router a higher priority",
  ])
})

test('a stopped container gives up the requests that it won by priority, but keeps those that only it matches', () => {
  const routers = {
    sorry: { rule: 'Host(`a.org`)', priority: '999' },
    api,
    shop: { rule: 'Host(`a.org`)' },
  }
  const targets = (stopped: string) =>
    ['/', '/api'].map(path => hostWith(routers, stopped).targetOf('a.org', path))
  expect(targets('')).toEqual(['sorry', 'sorry'])
  expect(targets('sorry')).toEqual(['shop', 'api'])
  expect(hostWith({ api, shop: routers.shop }, 'api').targetOf('a.org', '/api')).toBe('api')
})

test("requests for a refused router with a higher priority don't fall through to an unprotected router", () => {
  const locked = { rule: `${ANY} && PathPrefix(\`/admin\`)`, middlewares: 'password@file' }
  const host = hostWith({ locked, shop: { rule: 'Host(`x.a.org`)' } })
  expect(['/', '/admin'].map(path => host.targetOf('x.a.org', path))).toEqual(['shop', 'nobody'])
})

test("a path that one rule excludes doesn't bypass a refused router and reach a wildcard", () => {
  const host = hostWith({
    all: { rule: ANY, priority: '1' },
    locked: { rule: 'Host(`x.a.org`) && PathPrefix(`/admin`)', middlewares: 'password@file' },
    shop: { rule: 'Host(`x.a.org`) && !PathPrefix(`/admin`)' },
  })
  expect(host.targetOf('x.a.org', '/admin')).toBe('nobody')
})

test("a router on a different entry point doesn't take requests away from other routers", () => {
  const plain = { rule: 'Host(`a.org`)', entrypoints: 'web', priority: '99' }
  for (const other of [api, { ...api, entrypoints: 'websecure' }])
    expect(hostWith({ api: other, plain }).targetOf('a.org', '/api')).toBe('api')
})

test('each request goes to the matching router with the highest priority', async () => {
  const router = fc.record({
    host: fc.constantFrom('Host(`x.a.org`)', 'Host(`y.a.org`)', ANY),
    prefix: fc.constantFrom('/', '/a', '/a/b', '/c'),
    except: fc.constantFrom('', '', '/a/b/c', '/a/d'),
  })
  const check = (all: { host: string; prefix: string; except: string }[], priorities: number[]) => {
    const ranked = all.map((rule, at) => ({ ...rule, name: `c${at}`, priority: priorities[at] ?? 0 }))
    const routers = ranked.map(({ name, host, prefix, except, priority }) => {
      const rule = `${host} && PathPrefix(\`${prefix}\`)${except && ` && !PathPrefix(\`${except}\`)`}`
      return [name, { rule, priority: `${priority}` }]
    })
    const found = hostWith(Object.fromEntries(routers))
    for (const name of ['x.a.org', 'z.a.org'])
      for (const path of ['/', '/a', '/a/b', '/a/b/c', '/a/d', '/c']) {
        const [first] = ranked
          .filter(({ host }) => host === ANY || host.includes(name))
          .filter(
            ({ prefix, except }) => path.startsWith(prefix) && !(except && path.startsWith(except)),
          )
          .sort((a, b) => b.priority - a.priority)
        expect(found.targetOf(name, path), name + path).toBe(first?.name ?? 'nobody')
      }
  }
  const priorities = fc.shuffledSubarray([-1, 1, 50, 900], { minLength: 4 })
  await fc.assert(fc.property(fc.array(router, { minLength: 2, maxLength: 4 }), priorities, check), {
    numRuns: 50,
  })
})
