import { expect, test } from 'vitest'
import { systemClock } from '../../../base/tools/index.ts'
import { alertWith } from '../../../../test/support/sample-facts.ts'
import { askForSummary, OtherBalancerViews } from './other-balancers.ts'

const askSilent = (members: readonly object[], hasKey = true) =>
  askForSummary({
    serf: { members: () => members } as never,
    peers: {
      canAsk: () => hasKey,
      mayCommand: () => true,
      askEach: async () => ({ responses: new Map(), failures: new Map() }),
    },
    clock: systemClock,
  }).then(({ summary }) => summary)

test('a host reports that it cannot determine the status if no load balancer responds or it lacks the cluster key', async () => {
  const balancer = { name: 'lb-1', status: 'alive', tags: { role: 'balancer' } }
  expect(await askSilent([balancer])).toMatchObject({ status: 'unknown' })
  expect((await askSilent([balancer], false))?.headline).toContain('cluster key')
  expect((await askSilent([{ ...balancer, status: 'left' }]))?.headline).toContain('cannot reach any')
  expect(await askSilent([])).toBeUndefined()
})

/**
 * Returns lb-1's views of the other load balancers, after lb-2 reported a critical alert and said that
 * it sends notifications.
 */
async function viewsAfterAlert({ mayCommand }: { mayCommand: boolean }) {
  const other = { name: 'lb-2', status: 'alive', tags: { role: 'balancer' } }
  const alert = { ...alertWith('pool', { severity: 'critical', isInhibited: true }), next: '' }
  const view = { alerts: [alert], notifies: true, notified: { agoMs: 0, alerts: [] } }
  const askEach = async (...[, , , options]: { onResponse(name: string, view: object): void }[]) =>
    options?.onResponse('lb-2', view)
  const views = new OtherBalancerViews(
    {
      serf: { members: () => [other], local: () => ({ name: 'lb-1' }) } as never,
      peers: { canAsk: () => true, mayCommand: () => mayCommand, askEach: askEach as never },
      clock: systemClock,
    },
    () => undefined,
  )
  await views.fetchChangedView('lb-2')
  return { views, other }
}

test('a member that poses as a load balancer can add a warning, but cannot suppress a notification', async () => {
  const { views } = await viewsAfterAlert({ mayCommand: false })
  expect(views.views()).toMatchObject([
    { alerts: [{ severity: 'warning', isInhibited: undefined }], notifies: false, notified: undefined },
  ])
})

test("the state of a failed load balancer's alert is unknown, unless a live load balancer has the same alert", async () => {
  const { views, other } = await viewsAfterAlert({ mayCommand: true })
  other.status = 'failed'
  expect(views.listUnobservableAlertIds([])).toEqual(['pool'])
  views.listUnobservableAlertIds([alertWith('pool')])
  expect(views.listUnobservableAlertIds([])).toEqual([])
})
