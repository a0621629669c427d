import { expect, test } from 'vitest'
import {
  describeLabeledContainer,
  type FoundContainer,
  findUnreadyReason,
  toSwarmPlaceholder,
} from './found-container.ts'

test('labels on a Swarm service are reported, unless its containers have the same labels', () => {
  const labels = { 'muster.host': 'kiosk.test', 'muster.port': '7050' }
  const service = toSwarmPlaceholder('kiosk', labels, {})
  expect(service && describeLabeledContainer(service, undefined, true).ports).toEqual([
    { routes: ['kiosk.test'], reason: { code: 'container-of-swarm' } },
  ])
  expect(toSwarmPlaceholder('kiosk', labels, labels)).toBeUndefined()
})

test.each([
  ['/bin/sh: 1: curl: not found\r\n', 'container-check-broken'],
  ['/bin/sh: curl: not found\n', 'container-check-broken'],
  ['/bin/bash: line 1: curl: command not found\n', 'container-check-broken'],
  ['/bin/sh: curl: not found\nwget: server returned error: HTTP/1.1 500\n', 'container-unhealthy'],
  ['error: user: not found\n', 'container-unhealthy'],
])('a health check that prints %j and exits with status 1 is reported as %s', (Output, code) => {
  const container = { health: 'unhealthy', servers: [{ pool: 'web' }] } as unknown as FoundContainer
  const lastCheck = { ExitCode: 1, Output }
  const run = { sinceMs: 0, answering: new Set(['web']), silent: new Map(), lastCheck }
  const responses = code === 'container-check-broken' && { isAnswering: true }
  expect(findUnreadyReason(container, 'web', run)).toMatchObject({ code, ...responses })
})
