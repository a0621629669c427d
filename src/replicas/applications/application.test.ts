import { setImmediate } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { VirtualClock } from '../../../test/simulator/virtual-clock.ts'
import { RefusedError } from '../../cluster/api/index.ts'
import { Application, type ApplicationDeps } from './application.ts'
import type { ReleaseSet } from './release-set.ts'

const OLD = { number: 1, release: 'a'.repeat(12), user: 'ann', atMs: 0 }

/** Returns an application as it is just after the host booted. Its last completed deploy is `OLD`. */
function booted(deps: Partial<ApplicationDeps> = {}) {
  const clock = new VirtualClock()
  const host: { releaseSet?: ReleaseSet | undefined } = {}
  const application = new Application('shop', { complete: [OLD], offers: [] }, undefined, {
    clock,
    completeInCluster: () => undefined,
    setCompleteInCluster: async () => undefined,
    numbersOfOthers: () => [],
    knowsCluster: () => true,
    isReadable: () => true,
    isFenced: () => false,
    hasOldServers: () => false,
    isServed: () => false,
    addsRestrictions: () => false,
    save: async () => undefined,
    apply: async releaseSet => void (host.releaseSet = releaseSet),
    announce: () => undefined,
    onComplete: () => undefined,
    ...deps,
  })
  const next = { number: 2, release: 'b'.repeat(12), user: 'ann', atMs: clock.wallMs() }
  return { application, host, next, clock }
}

test('workers start after a boot even if a member has filled up the shared state', async () => {
  const { application, host } = booted({
    setCompleteInCluster: () => Promise.reject(new RefusedError('the shared state is full')),
  })
  await application.runPass().catch(() => undefined)
  expect(host.releaseSet).toMatchObject({ complete: OLD.release, hasWorkers: true })
})

test('a host refuses a deploy whose number is so high that no later deploy could exceed it', async () => {
  const { application, next } = booted()
  const offer = application.recordOffer({ ...next, number: Number.MAX_SAFE_INTEGER })
  await expect(offer).rejects.toThrow(RefusedError)
  expect(application.saved.offers).toEqual([])
})

test('a host that is about to complete a deploy is not considered outdated', async () => {
  let inCluster: typeof OLD | undefined
  const { application, next } = booted({ completeInCluster: () => inCluster })
  await application.recordOffer(next)
  inCluster = next
  expect(application.report().isOutdated).toBe(false)
  inCluster = { ...next, number: 3 }
  expect(application.report().isOutdated).toBe(true)
})

test('a host that is slow to switch releases says so, keeps its lease, and reports a failure that happens later', async () => {
  const reload = Promise.withResolvers<void>()
  const { application, next, clock } = booted({
    apply: releaseSet => (releaseSet?.tried ? reload.promise : Promise.resolve()),
  })
  await application.recordOffer(next)
  const request = { ...next, application: 'shop', job: 'lb', stage: 'servers' } as const
  for (let seconds = 0; seconds < 60; seconds++) {
    const response = application.handleLeaseRequest(request)
    await setImmediate()
    clock.step(clock.nowMs() + 1_000)
    expect(await response).toBe(false)
  }
  reload.reject(new Error('HAProxy refuses it'))
  await application.runPass().catch(() => undefined)
  expect(application.hasLease).toBe(true)
  await expect(application.handleLeaseRequest(request)).rejects.toThrow('HAProxy refuses it')
})

test("a host that rolls back keeps announcing the failed deploy until that deploy's servers are gone", async () => {
  let hasOldServers = true
  const { application, next } = booted({ hasOldServers: () => hasOldServers })
  await application.recordOffer(next)
  for (const stage of ['servers', 'closed'] as const)
    await application.handleLeaseRequest({ ...next, application: 'shop', job: 'web-1', stage })
  expect(application.announced).toBe(next.number)
  hasOldServers = false
  await application.runPass()
  expect(application.announced).toBe(OLD.number)
})

test('a member cannot complete a deploy that only runs databases for a build', async () => {
  const { application, next } = booted()
  await application.recordOffer({ ...next, isForBuild: true })
  await application.handleLeaseRequest({
    ...next,
    application: 'shop',
    job: 'web-1',
    stage: 'complete',
  })
  expect(application.saved.complete).toEqual([OLD])
})
