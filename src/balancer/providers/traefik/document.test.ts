import { expect, test } from 'vitest'
import type { WantedServer } from '../../pool/index.ts'
import { chooseServers, toTraefikDocument } from './document.ts'

const server = (name: string, more: Partial<WantedServer> = {}): WantedServer => ({
  pool: 'web',
  name,
  host: name,
  ip: '10.0.0.1',
  port: 3000,
  weight: 1,
  state: 'ready',
  liveness: 'alive',
  ...more,
})

const chosen = (...servers: WantedServer[]) =>
  chooseServers(servers, ({ name }) =>
    name === 'drained' || name === 'forced' ? name : undefined,
  ).map(({ name }) => name)

const NEVER = [
  server('stopping', { state: 'draining' }),
  server('withdrawn', { liveness: 'withdrawn' }),
  server('left', { liveness: 'left' }),
  server('unconfirmed', { agent: 'silent' }),
  server('labeled', { isLabeled: true }),
  server('weightless', { weight: 0 }),
  server('ended', { liveness: 'failed', agent: 'gone' }),
  server('forced'),
]

test('Traefik only gets an outdated, drained or failed server if the pool has no better one', () => {
  const bestFirst = [
    server('ready'),
    server('outdated', { isOutdated: true }),
    server('drained'),
    server('failed', { liveness: 'failed', agent: 'silent' }),
  ]
  for (const [index, { name }] of bestFirst.entries())
    expect(chosen(...NEVER, ...bestFirst.slice(index))).toEqual([name])
  expect(chosen(...NEVER)).toEqual([])
})

test('the document lists each address once in a stable order, and includes empty pools', () => {
  const web = [server('c', { ip: 'fd00::2', weight: 5 }), server('a'), server('b')]
  const pools = new Map([
    ['web', web],
    ['constructor', []],
  ])
  expect(toTraefikDocument(pools, { web: '/up' }).http.services).toEqual({
    constructor: { loadBalancer: { servers: [] } },
    web: {
      loadBalancer: {
        servers: [
          { url: 'http://10.0.0.1:3000', weight: 1 },
          { url: 'http://[fd00::2]:3000', weight: 5 },
        ],
        healthCheck: { path: '/up', interval: '5s', timeout: '4s' },
      },
    },
  })
})
