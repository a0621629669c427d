import { expect, test } from 'vitest'
import { balancerSchema } from '../../config/index.ts'
import { decodeGeneration, digestOf, encodeGeneration } from './stored-generation.ts'

function generationWith(pool: object) {
  const source = { pools: { api: pool } }
  const settings = { ...balancerSchema.parse(source), config: '/var/lib/muster/haproxy.cfg', source }
  return {
    number: 3,
    atMs: 1_766_000_000_000,
    actor: 'start',
    settings,
    digest: digestOf({ settings }),
  }
}

test('the agent reads the generation that it has written', () => {
  const generation = generationWith({ check: { http: '/up', interval: '2s' }, sticky: 'source' })
  expect(decodeGeneration(encodeGeneration(generation))).toEqual(generation)
})

test('the agent ignores a generation that is incomplete or was changed on disk', () => {
  const text = encodeGeneration(generationWith({ balance: 'leastconn' }))
  expect(decodeGeneration(text.replace('leastconn', 'roundrobin'))).toBeUndefined()
  expect(decodeGeneration('null')).toBeUndefined()
  expect(() => decodeGeneration(text.slice(0, 50))).toThrow()
})

test('a setting changes the digest of a configuration only if it differs from its default', () => {
  const { digest } = generationWith({})
  expect(generationWith({ check: { rise: 1 } }).digest).toBe(digest)
  expect(generationWith({ check: { rise: 2 } }).digest).not.toBe(digest)
})
