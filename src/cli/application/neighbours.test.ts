import { expect, test } from 'vitest'
import { bringNeighbours } from './neighbours.ts'

const BLOG = { name: 'blog', hosts: { a: '10.0.0.1', b: '10.0.0.2' }, balancers: [], lacks: [] }
const [WITH_ROUTES, WITHOUT_ROUTES] = [true, false].map(hasRoutes => [{ ...BLOG, hasRoutes }])
const HOSTS = {
  'surviving balancer': { isBalancer: true, applications: WITH_ROUTES },
  'reinstalled balancer': { isBalancer: true, applications: [] },
  'promoted host': { isBalancer: true, applications: WITHOUT_ROUTES },
  'plain host': { isBalancer: false, applications: WITHOUT_ROUTES },
  'plain host that claims routes': { isBalancer: false, applications: WITH_ROUTES },
}

/** Deploys `shop` beside `blog`. A copy fails at its first step. @returns the output */
async function deployOn(...kinds: (keyof typeof HOSTS)[]): Promise<string[]> {
  const members = kinds.map((kind, index) => ({
    label: 'ab'[index],
    agent: HOSTS[kind],
    connection: { endStage: () => undefined },
  }))
  const hosts = { members, ofNeighbour: () => Promise.reject(new Error('the copy has begun')) }
  const lines: string[] = []
  const terminal = { say: (line: string) => lines.push(line) }
  const work = { application: { name: 'shop' }, terminal, signal: new AbortController().signal }
  await bringNeighbours(hosts as never, work as never)
  return lines
}

test.for([
  ['promoted host', 'plain host'],
  ['reinstalled balancer', 'plain host'],
  ['reinstalled balancer', 'promoted host'],
  ['reinstalled balancer', 'plain host that claims routes'],
] as const)('a %s gets nothing from a %s, and the deploy names the application', async kinds => {
  expect(await deployOn(...kinds)).toEqual([
    expect.stringContaining('no balancer here has the routes of blog. Run muster deploy'),
  ])
})

test('a surviving balancer is the source for a new one, and a plain host needs no routes', async () => {
  for (const kind of ['promoted host', 'reinstalled balancer'] as const)
    expect(await deployOn(kind, 'surviving balancer')).toEqual([
      expect.stringContaining('the copy has begun'),
    ])
  expect(await deployOn('plain host', 'surviving balancer')).toEqual([])
})
