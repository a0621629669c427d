import { describe, expect, test } from 'vitest'
import { listDownServers } from './balancer-reports.ts'

describe('the hosts and replicas that a load balancer reports as lost', () => {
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
    return listDownServers([{ name: 'web', servers }], scaled)
  }

  test('a host is lost only if none of its servers is in rotation', () => {
    expect(lossesOf({ 'a:1': 'down', 'a:2': 'ready', 'b:1': 'ready' })).toEqual(['a:1'])
    expect(lossesOf({ 'a:1': 'down', 'a:2': 'drain', 'b:1': 'ready' })).toEqual(['a', 'a:1'])
  })

  test('individual replicas are not blamed while most of the pool is down', () => {
    expect(lossesOf({ 'a:1': 'down', 'a:2': 'down', 'b:1': 'down', 'b:2': 'ready' })).toEqual(['a'])
  })

  test('a replica that the load balancer ejects for flapping also counts as lost', () => {
    expect(lossesOf({ 'a:1': 'ejected-flapping', 'b:1': 'ready' })).toEqual(['a:1'])
    expect(lossesOf({ 'a:1': 'ejected-flapping', 'b:1': 'down', 'b:2': 'ready' })).toEqual([])
  })

  test('a host is not lost while its first server is still being added to HAProxy', () => {
    const server = {
      name: 'a:1',
      ip: '10.0.0.1',
      port: 1,
      state: 'down',
      reason: { code: 'announced', also: { code: 'not-placed' } },
    }
    expect(listDownServers([{ name: 'web', servers: [server] }], scaled)).toEqual([])
  })

  test('a host without a scale setting is never reported', () => {
    expect(lossesOf({ 'c:1': 'down', 'b:1': 'ready' })).toEqual([])
  })
})
