import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { VirtualClock } from '../../../test/support/index.ts'
import { Listeners, Scope, silentLog } from '../../base/tools/index.ts'
import type { Serf, MemberEventKind, SerfEvent, SerfMember } from '../serf/index.ts'
import { startHandlers } from './event-handlers.ts'

/**
 * Starts a handler that writes its events to a file.
 * @returns a function that sends member events to the handler, and then returns the file's lines
 */
function startWriting(scope: Scope) {
  const directory = mkdtempSync(join(tmpdir(), 'muster-handlers-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const clock = new VirtualClock()
  const events = new Listeners<SerfEvent>('events', silentLog)
  const onEvent: Serf['onEvent'] = listener => events.add(listener)
  const serf = { tags: () => ({}), onEvent } as unknown as Serf
  const script = `while read name rest; do echo "$SERF_EVENT $name" >> ${directory}/out; done`
  const config = { event_handlers: [script], node: { name: 'self' } }
  const handlers = startHandlers(config, { clock, log: silentLog, serf, isHidden: () => false }, scope)
  return async (...sent: [MemberEventKind, string][]) => {
    for (const [kind, name] of sent)
      events.notify({ kind, members: [{ name, tags: {} } as SerfMember] })
    clock.advance(3_000)
    await handlers.waitUntilIdle()
    return readFileSync(join(directory, 'out'), 'utf8').split('\n').slice(0, -1)
  }
}

test('a member that leaves triggers only the member-leave handler, even if it briefly appeared to have failed', async () => {
  await using scope = new Scope()
  const written = await startWriting(scope)(['member-failed', 'web-1'], ['member-leave', 'web-1'])
  expect(written).toEqual(['member-leave web-1'])
})

test("a node's own leave runs no handler, as in Serf", async () => {
  await using scope = new Scope()
  const written = await startWriting(scope)(['member-leave', 'web-1'], ['member-leave', 'self'])
  expect(written).toEqual(['member-leave web-1'])
})
