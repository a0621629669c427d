/** Tests that a Muster agent can start from the snapshot file of a real Serf agent, and vice versa. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { members, type ClusterAgent, serf } from '../harness/members.ts'
import { Tier } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'

type Kind = 'serf' | 'muster'
const other = (kind: Kind): Kind => (kind === 'serf' ? 'muster' : 'serf')

async function clocksOf(
  agent: ClusterAgent,
): Promise<{ member: number; event: number; query: number }> {
  const info = await serf(agent, 'info', '-format=json')
  const { serf: stats } = JSON.parse(info) as { serf: Record<string, string> }
  return {
    member: Number(stats['member_time']),
    event: Number(stats['event_time']),
    query: Number(stats['query_time']),
  }
}

async function alive(agent: ClusterAgent, names: readonly string[]): Promise<void> {
  await eventually(
    () => members(agent),
    rows => names.every(name => rows.some(row => row.name === name && row.status === 'alive')),
  )
}

for (const first of ['serf', 'muster'] as const) {
  test.concurrent(`a ${other(first)} agent that starts from the snapshot file of a killed ${first} agent finds its peer, keeps the clocks and receives no event twice`, async () => {
    await using cluster = Tier.ofAgents('-profile=local')
    const path = join(cluster.directory, 'serf.snapshot')
    const peer = await cluster.start(first, 'peer', 1)
    const before = await cluster.start(first, 'keeper', 2, [
      `-snapshot=${path}`,
      `-join=${peer.address}`,
    ])
    await alive(before, ['peer', 'keeper'])
    for (const name of ['one', 'two', 'three']) await serf(peer, 'event', '-coalesce=false', name)
    await serf(peer, 'query', '-timeout=200ms', 'load')
    await eventually(
      // Serf flushes its snapshot file only with the next event.
      () => serf(before, 'event', '-coalesce=false', 'tick').then(() => readFileSync(path, 'utf8')),
      text =>
        /^alive: peer /m.test(text) &&
        /^event-clock: [3-9]/m.test(text) &&
        /^query-clock: 1$/m.test(text),
      600,
    )
    const known = await clocksOf(before)
    await before.process.killAndWait('SIGKILL')

    const heard = join(cluster.directory, 'heard')
    writeFileSync(heard, '')
    const handler = `-event-handler=user=echo "$SERF_USER_EVENT" >> ${heard}`
    const after = await cluster.start(other(first), 'keeper', 2, [`-snapshot=${path}`, handler])
    await alive(after, ['peer', 'keeper'])
    await alive(peer, ['peer', 'keeper'])
    const now = await clocksOf(after)
    expect(now.member).toBeGreaterThanOrEqual(known.member)
    expect(now.event).toBeGreaterThanOrEqual(known.event - 1) // the last line may not have reached the disk
    expect(now.query).toBeGreaterThanOrEqual(known.query)
    await serf(peer, 'event', '-coalesce=false', 'fresh')
    await eventually(
      () => readFileSync(heard, 'utf8'),
      text => text.includes('fresh'),
    )
    expect(readFileSync(heard, 'utf8')).not.toMatch(/one|two|three/)
  })

  test.concurrent(`a ${other(first)} agent that starts from the snapshot file of a ${first} agent that left does not join anyone unless told to rejoin`, async () => {
    await using cluster = Tier.ofAgents('-profile=local')
    const path = join(cluster.directory, 'serf.snapshot')
    const peer = await cluster.start('serf', 'peer', 1)
    const start = (kind: Kind, ...flags: string[]) =>
      cluster.start(kind, 'keeper', 2, [`-snapshot=${path}`, '-rejoin', ...flags])
    const before = await start(first, `-join=${peer.address}`)
    await alive(before, ['peer', 'keeper'])
    await serf(before, 'leave')
    await before.process.exited
    expect(readFileSync(path, 'utf8')).toMatch(/^leave$/m)
    const after = await start(other(first))
    await alive(after, ['peer', 'keeper'])
    await serf(after, 'leave')
    await after.process.exited
    const alone = await cluster.start(first, 'keeper', 2, [`-snapshot=${path}`])
    // Gives the agent enough time to rejoin, if it were going to.
    const second = await serf(alone, 'query', '-timeout=1s', 'anybody')
    expect(second).toContain('Total Acks: 1')
    expect((await members(alone)).map(({ name }) => name)).toEqual(['keeper'])
  })
}
