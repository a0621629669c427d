import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { VirtualClock } from '../../../../lab/simulator/index.ts'
import type { Status, Summary } from '../../../cluster/api/index.ts'
import { silentLog } from '../../../base/tools/index.ts'
import type { ReportedAlert } from '../alerts/facts.ts'
import { type Notified, Notifier } from './notifier.ts'

interface Second {
  readonly alerts?: readonly string[]
  readonly inhibited?: readonly string[]
  /** The balancers that have these alerts. Default: `lb-1`. */
  readonly nodes?: readonly string[]
  readonly unheard?: readonly string[]
  readonly status?: Status
  readonly summary?: Partial<Summary>
  readonly hasFailedLast?: boolean
  /** True if the balancers do not hear each other. */
  readonly isSplit?: boolean
}

interface Message {
  readonly node: string
  readonly status: Status
  readonly firing: readonly { readonly id: string }[]
  readonly resolved: readonly { readonly id: string }[]
}

const alertFor = (id: string, isInhibited: boolean, node: string): ReportedAlert => ({
  id,
  node,
  code: 'crashed',
  subject: id,
  title: `${id} crashes`,
  pastTitle: `${id} crashed`,
  sentence: id,
  isInhibited,
})

/** Makes a cluster whose balancers append their messages to one file. */
function cluster() {
  const clock = new VirtualClock()
  const directory = mkdtempSync(join(tmpdir(), 'notify-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const path = join(directory, 'messages')
  writeFileSync(path, '')
  const files = new Map<string, Notified>()
  const start = async (node: string, command = `cat >> ${path}`) => {
    const file = {
      read: async () => files.get(node),
      write: async (value: Notified) => void files.set(node, value),
    }
    const notifier = new Notifier({
      clock,
      log: silentLog,
      node,
      eventLog: { append: () => undefined } as never,
      file,
      command: () => command,
    })
    await notifier.load()
    return notifier
  }
  /** @param notifiers by their positions. Undefined: that balancer is dead, but still counts */
  const stay = async (
    notifiers: readonly (Notifier | undefined)[],
    seconds: number,
    second: Second = {},
  ) => {
    const { alerts = [], inhibited = [], hasFailedLast = false, isSplit = false } = second
    const { nodes = ['lb-1'], unheard = [] } = second
    const status = second.status ?? (alerts.length === 0 ? 'ok' : 'degraded')
    for (let i = 0; i < seconds; i++) {
      clock.advance(1_000)
      for (const [position, notifier] of notifiers.entries())
        await notifier?.update({
          summary: { status, title: 'A title.', impact: '', detail: '', ...second.summary },
          serversSummary: 'web-2 is drained on purpose.',
          alerts: nodes.flatMap(node => [
            ...alerts.map(id => alertFor(id, false, node)),
            ...inhibited.map(id => alertFor(id, true, node)),
          ]),
          unheard,
          hasFailedLast,
          position: isSplit ? 0 : position,
          notified: isSplit ? [] : notifiers.flatMap(other => other?.notified ?? []),
        })
    }
  }
  /** Returns for example `lb-1 degraded +web-2 -web-1`. */
  const messages = () =>
    readFileSync(path, 'utf8')
      .split('\n')
      .filter(Boolean)
      .map(line => {
        const { node, status, firing, resolved } = JSON.parse(line) as Message
        return [
          node,
          status,
          ...firing.map(({ id }) => `+${id}`),
          ...resolved.map(({ id }) => `-${id}`),
        ].join(' ')
      })
  return { start, stay, messages, path, clock }
}

test('each new alert is sent, and so is its end, although the status stays the same', async () => {
  const { start, stay, messages } = cluster()
  const all = [await start('lb-1')]
  await stay(all, 14, { alerts: ['disk'] })
  await stay(all, 14, { alerts: ['disk', 'web-2'] })
  await stay(all, 14, { alerts: ['web-2'] })
  await stay(all, 14)
  expect(messages()).toEqual([
    'lb-1 degraded +disk',
    'lb-1 degraded +web-2',
    'lb-1 degraded -disk',
    'lb-1 ok -web-2',
  ])
})

test('an outage is two messages, although its failed requests count for some seconds after the repair', async () => {
  const { start, stay, messages } = cluster()
  const all = [await start('lb-1')]
  await stay(all, 30, { alerts: ['no server'], inhibited: ['requests fail'], status: 'outage' })
  await stay(all, 10, { alerts: ['requests fail'], status: 'outage' })
  await stay(all, 30)
  expect(messages()).toEqual(['lb-1 outage +no server', 'lb-1 ok -no server'])
})

test('a short alert is not sent, and alerts that come together are one message', async () => {
  const { start, stay, messages } = cluster()
  const all = [await start('lb-1')]
  await stay(all, 10, { alerts: ['one failed request'] })
  await stay(all, 20)
  await stay(all, 6, { alerts: ['web-1'] })
  await stay(all, 30, { alerts: ['web-1', 'web-2'], status: 'outage' })
  expect(messages()).toEqual(['lb-1 outage +web-1 +web-2'])
})

test('an alert that comes back after short pauses is sent once', async () => {
  const { start, stay, messages } = cluster()
  const all = [await start('lb-1')]
  for (let i = 0; i < 6; i++) {
    await stay(all, 5, { alerts: ['web-1'] })
    await stay(all, 2)
  }
  expect(messages()).toEqual(['lb-1 degraded +web-1'])
})

test('an inhibited alert is not sent, and one that was sent does not end by its inhibition', async () => {
  const { start, stay, messages } = cluster()
  const all = [await start('lb-1')]
  await stay(all, 14, { alerts: ['web-1'] })
  await stay(all, 30, { alerts: ['cut-off'], inhibited: ['web-1', 'web-2'] })
  expect(messages()).toEqual(['lb-1 degraded +web-1', 'lb-1 degraded +cut-off'])
})

test('of two balancers the first one sends, and the second one takes over when the first is dead', async () => {
  const { start, stay, messages } = cluster()
  const [first, second] = [await start('lb-1'), await start('lb-2')]
  await stay([first, second], 30, { alerts: ['web-1'] })
  await stay([undefined, second], 30, { alerts: ['web-2'] })
  await stay([await start('lb-1'), second], 30, { alerts: ['web-2'] })
  expect(messages()).toEqual(['lb-1 degraded +web-1', 'lb-2 degraded +web-2 -web-1'])
})

test('the alert of a dead balancer does not end before that balancer is back', async () => {
  const { start, stay, messages } = cluster()
  const all = [await start('lb-1')]
  await stay(all, 14, { alerts: ['disk'], nodes: ['lb-2'] })
  await stay(all, 60, { alerts: ['lb-2'], unheard: ['lb-2'] })
  await stay(all, 14)
  expect(messages()).toEqual(['lb-1 degraded +disk', 'lb-1 degraded +lb-2', 'lb-1 ok -disk -lb-2'])
})

test('a balancer tells the end of an alert that it has shared with a dead balancer', async () => {
  const { start, stay, messages } = cluster()
  const all = [await start('lb-1')]
  await stay(all, 14, { alerts: ['web-1'], nodes: ['lb-1', 'lb-2'] })
  await stay(all, 3, { alerts: ['web-1'], nodes: ['lb-2'] })
  await stay(all, 14, { unheard: ['lb-2'] })
  expect(messages()).toEqual(['lb-1 degraded +web-1', 'lb-1 ok -web-1'])
})

test('balancers that do not hear each other both send', async () => {
  const { start, stay, messages } = cluster()
  await stay([await start('lb-1'), await start('lb-2')], 30, { alerts: ['web-1'], isSplit: true })
  expect(messages()).toEqual(['lb-1 degraded +web-1', 'lb-2 degraded +web-1'])
})

test('if the command of the first balancer fails, the second one sends', async () => {
  const { start, stay, messages } = cluster()
  await stay([await start('lb-1', 'exit 1'), await start('lb-2')], 30, { alerts: ['web-1'] })
  expect(messages()).toEqual(['lb-2 degraded +web-1'])
})

test('a command that fails runs again after a pause', async () => {
  const { start, stay, messages, path } = cluster()
  const all = [await start('lb-1', `cat >> ${path}; exit 1`)]
  await stay(all, 40, { alerts: ['web-1'] })
  expect(messages()).toHaveLength(1)
  await stay(all, 10, { alerts: ['web-1'] })
  expect(messages()).toHaveLength(2)
})

test('the next agent does not repeat an alert, and tells its end', async () => {
  const { start, stay, messages } = cluster()
  await stay([await start('lb-1')], 14, { alerts: ['web-1'] })
  const next = [await start('lb-1')]
  await stay(next, 20, { alerts: ['web-1'] })
  await stay(next, 14)
  expect(messages()).toEqual(['lb-1 degraded +web-1', 'lb-1 ok -web-1'])
})

test('requests of a quiet site that fail far apart add up, and the end waits for a response', async () => {
  const { start, stay, messages } = cluster()
  const all = [await start('lb-1')]
  for (let i = 0; i < 3; i++) {
    await stay(all, 10, { alerts: ['web'], status: 'outage', hasFailedLast: true })
    await stay(all, 40, { hasFailedLast: true })
  }
  expect(messages()).toEqual(['lb-1 outage +web'])
  await stay(all, 3)
  expect(messages()).toEqual(['lb-1 outage +web', 'lb-1 ok -web'])
})

test('a chat message says each thing once', async () => {
  const { start, stay, path } = cluster()
  const all = [await start('lb-1')]
  await stay(all, 14, { alerts: ['web-2', 'pool web is empty: web-2. See: muster why web'] })
  await stay(all, 14, { alerts: ['disk'], status: 'outage' })
  const texts = readFileSync(path, 'utf8')
    .trim()
    .split('\n')
    .map(line => JSON.parse(line).text)
  expect(texts[0]).toBe('lb-1: pool web is empty: web-2. See: muster why web')
  // The summary of an outage can be about an earlier alert, so it is no repetition.
  expect(texts[1]).toMatch(/^lb-1: A title\.\ndisk\nResolved: web-2 crashed\./)
})

test('the message about an end says which servers are out on purpose, because a drain ends an alert, too', async () => {
  const { start, stay, path } = cluster()
  const all = [await start('lb-1')]
  await stay(all, 14, { alerts: ['web-2'] })
  await stay(all, 14, { summary: { title: 'All is well.', detail: 'Earlier, web-2 crashed.' } })
  const [begin = '', end = ''] = readFileSync(path, 'utf8').split('\n')
  expect(begin).not.toContain('drained')
  expect(JSON.parse(end).text).toBe(
    'lb-1: Resolved: web-2 crashed.\nAll is well.\nweb-2 is drained on purpose.',
  )
})

test('the message about an end counts the failed requests of its own fault, but not those of an earlier one', async () => {
  const { start, stay, path, clock } = cluster()
  const all = [await start('lb-1')]
  const summary = { title: '1 request failed.', sinceMs: clock.wallMs() }
  for (const alert of ['blog', 'web-2']) {
    await stay(all, 14, { alerts: [alert] })
    await stay(all, 14, { summary })
  }
  const [, ofBlog, , ofWeb] = readFileSync(path, 'utf8').split('\n')
  expect(ofBlog).toContain('1 request failed')
  expect(ofWeb).toMatch(/Resolved: web-2 crashed\.\\nNo trouble is known/)
})

test('in the body of a mail, a command has no full stop', async () => {
  const { start, stay, path } = cluster()
  const all = [await start('lb-1', `echo "$NOTIFY_DETAIL" >> ${path}`)]
  await stay(all, 14, { alerts: ['See: muster why a', 'See: muster why b'] })
  expect(readFileSync(path, 'utf8')).toBe('See: muster why a – See: muster why b\n')
})

test('the message about an end does not report an error that has only just begun', async () => {
  const { start, stay, messages } = cluster()
  const all = [await start('lb-1')]
  await stay(all, 14, { alerts: ['web-1'] })
  await stay(all, 9)
  await stay(all, 5, { alerts: ['web-2'] })
  await stay(all, 20)
  expect(messages()).toEqual(['lb-1 degraded +web-1', 'lb-1 ok -web-1'])
})

test('no message says ok between two errors, if the second one lasts', async () => {
  const { start, stay, messages } = cluster()
  const all = [await start('lb-1')]
  await stay(all, 14, { alerts: ['web-1'] })
  await stay(all, 9)
  await stay(all, 20, { alerts: ['web-2'] })
  expect(messages()).toEqual(['lb-1 degraded +web-1', 'lb-1 degraded +web-2 -web-1'])
})
