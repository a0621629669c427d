import { describe, expect, test } from 'vitest'
import { lossesIn } from './balancer-news.ts'

describe('the losses of a balancer', () => {
  const scaled = new Map([
    ['a', ['web']],
    ['b', ['web']],
  ])
  const lossesOf = (states: Record<string, string>) => {
    const servers = Object.entries(states).map(([name, state]) => ({
      name,
      ip: '10.0.0.1',
      port: Number(name.split(':')[1]),
      ...(state === 'ejected-flapping' ? { state: 'drain', reason: { code: state } } : { state }),
    }))
    return lossesIn([{ name: 'web', servers }], scaled)
  }

  test('a host is lost only if none of its servers takes traffic', () => {
    expect(lossesOf({ 'a:1': 'down', 'a:2': 'ready', 'b:1': 'ready' })).toEqual(['a:1'])
    expect(lossesOf({ 'a:1': 'down', 'a:2': 'drain', 'b:1': 'ready' })).toEqual(['a', 'a:1'])
  })

  test('no single replica is blamed while most of the pool is down', () => {
    expect(lossesOf({ 'a:1': 'down', 'a:2': 'down', 'b:1': 'down', 'b:2': 'ready' })).toEqual(['a'])
  })

  test('a replica that the balancer ejects, because it fails again and again, is lost too', () => {
    expect(lossesOf({ 'a:1': 'ejected-flapping', 'b:1': 'ready' })).toEqual(['a:1'])
    expect(lossesOf({ 'a:1': 'ejected-flapping', 'b:1': 'down', 'b:2': 'ready' })).toEqual([])
  })

  test('a host is not lost because its first server is just being put into HAProxy', () => {
    const server = {
      name: 'a:1',
      ip: '10.0.0.1',
      port: 1,
      state: 'down',
      reason: { code: 'announced', also: { code: 'not-placed' } },
    }
    expect(lossesIn([{ name: 'web', servers: [server] }], scaled)).toEqual([])
  })

  test('a host without scale is never named', () => {
    expect(lossesOf({ 'c:1': 'down', 'b:1': 'ready' })).toEqual([])
  })
})
