import { assert, sleep, systemClock } from '../../src/base/tools/index.ts'
import type { GossipBackend, SerfEvent, SerfMember } from '../../src/gossip/serf/index.ts'
import { until } from '../../lab/harness/wait.ts'

/** Two gossip backends that know each other, both with the tag `role=web`. */
export interface BackendPair {
  readonly self: GossipBackend
  readonly other: GossipBackend
  /** Ends the agent behind `other` without a leave, as a crash does. */
  readonly crashOther: () => Promise<void>
}

export interface ConformanceCase {
  readonly title: string
  /** @throws AssertionError */
  readonly run: (pair: BackendPair) => Promise<void>
}

/** Longer than Serf's suspicion in a ring of two plus its coalesce period. */

/** The tests that every gossip backend must pass. */
export const gossipConformance: readonly ConformanceCase[] = [
  { title: 'each sees both alive, with their tags', run: seesBoth },
  {
    title: 'new tags replace those set before, in the other view too, and both are told of a change',
    run: tagsTravel,
  },
  { title: 'a user event arrives once, with its bytes', run: eventsArrive },
  { title: 'a query is answered by the other, with its bytes', run: queriesAreAnswered },
  { title: 'an address where nobody is does not throw: it is in the result', run: joinReports },
  { title: 'after a leave nobody alive carries what was set there', run: leaveTakesOut },
  { title: 'a crash is a failure, in the list and as an event', run: crashFails },
  { title: 'stopping twice is stopping once', run: stopsOnce },
]

async function seesBoth({ self, other }: BackendPair): Promise<void> {
  for (const backend of [self, other]) {
    assert(backend.state() === 'alive', 'a gossip backend that runs is alive')
    assert(backend.tags()['role'] === 'web', 'own tags hold')
    const isComplete = ({ status, tags }: SerfMember) => status === 'alive' && tags['role'] === 'web'
    await until(
      () => backend.members().filter(isComplete).length === 2,
      'both are alive, with their tags',
    )
  }
}

async function tagsTravel({ self, other }: BackendPair): Promise<void> {
  let changes = 0
  const ends = [self, other].map(backend => backend.onChange(() => void changes++))
  await self.setTags({ role: 'web', 'pool.web': '3000' }, { directTo: [other.local().name] })
  await until(() => tagsOf(other, self)['pool.web'] === '3000', 'the new tag is seen')
  await self.setTags({ 'pool.web': '' })
  await until(
    () => !('role' in tagsOf(other, self)) && tagsOf(other, self)['pool.web'] === '',
    'a tag is gone',
  )
  assert(changes >= 2, 'changes are told')
  for (const end of ends) end()
}

async function eventsArrive({ self, other }: BackendPair): Promise<void> {
  const seen: SerfEvent[] = []
  const end = other.onEvent(event => void seen.push(event))
  await self.userEvent('deploy', Buffer.from('v1'), false)
  await until(() => seen.some(event => event.kind === 'user'), 'the event is there')
  await sleep(systemClock, 500) // gossip sends it several times
  const [event, ...more] = seen.filter(event => event.kind === 'user')
  assert(
    event?.name === 'deploy' && Buffer.from(event.payload).toString() === 'v1',
    'name and payload are the same',
  )
  assert(more.length === 0, 'it is delivered once')
  end()
}

async function queriesAreAnswered({ self, other }: BackendPair): Promise<void> {
  const end = other.onEvent(event => {
    if (event.kind === 'query' && event.name === 'load') void event.respond(Buffer.from('0.5'))
  })
  const answers: string[] = []
  for await (const answer of await self.query({
    name: 'load',
    payload: new Uint8Array(0),
    timeoutMs: 3_000,
  })) {
    if (answer.kind === 'response')
      answers.push(`${answer.from} ${Buffer.from(answer.payload).toString()}`)
  }
  assert(answers.join() === `${other.local().name} 0.5`, `the other answers, not ${answers.join()}`)
  end()
}

async function joinReports({ self }: BackendPair): Promise<void> {
  const { contacted, errors } = await self.join(['127.0.0.1:9'])
  assert(contacted === 0 && errors.length > 0, 'who did not answer is in the result')
}

async function leaveTakesOut({ self, other }: BackendPair): Promise<void> {
  const { name } = other.local()
  await other.leave()
  const isOut = () =>
    self
      .members()
      .every(member => member.name !== name || member.status !== 'alive' || !('role' in member.tags))
  await until(isOut, 'its tags are gone, or it is')
}

async function crashFails({ self, other, crashOther }: BackendPair): Promise<void> {
  const { name } = other.local()
  const failed: string[] = []
  const end = self.onEvent(event => {
    if (event.kind === 'member-failed') failed.push(...event.members.map(member => member.name))
  })
  await crashOther()
  await until(() => self.members().some(m => m.name === name && m.status === 'failed'), 'it is failed')
  await until(() => failed.length > 0, 'the event came')
  assert(failed.join() === name, 'it is told once')
  end()
}

async function stopsOnce({ self }: BackendPair): Promise<void> {
  await Promise.all([self.stop(), self.stop()])
  assert(self.state() === 'shutdown', 'it is down')
}

function tagsOf(viewer: GossipBackend, subject: GossipBackend): Readonly<Record<string, string>> {
  const { name } = subject.local()
  return viewer.members().find(member => member.name === name)?.tags ?? {}
}
