/**
 * Tests problems that Serf's users have reported. Each test runs a real Serf agent next to Muster to
 * show the difference.
 */
// @module-tag slow
import { randomBytes } from 'node:crypto'
import { chmodSync, existsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { seededRandom, silentLog, systemClock } from '../../src/base/tools/index.ts'
import { startSerf } from '../../src/gossip/serf/index.ts'
import { MUSTER, programPath } from '../harness/programs.ts'
import { TestProcess } from '../harness/test-process.ts'
import { members, type ClusterAgent, serf } from '../harness/members.ts'
import { linesOf, Tier } from '../harness/tier.ts'
import { BROKEN_MS, eventually } from '../harness/wait.ts'

const deps = { clock: systemClock, random: seededRandom(5), log: silentLog }

/** Writes an event handler script that logs each member event, and returns its path. */
function noting(cluster: Tier): string {
  const path = join(cluster.directory, 'note.sh')
  const text = `#!/bin/bash\nwhile read -a values; do echo "$SERF_EVENT \${values[0]}" >> "$0.$SERF_SELF_NAME"; done\n`
  writeFileSync(path, text)
  chmodSync(path, 0o755)
  return path
}

/**
 * An upper bound for the test. Muster holds a member back after about five flaps, or a few more on a
 * slow machine.
 */
const FLAPS_MAX = 15

// This test takes the longest, so it starts first.
test.concurrent('unlike Serf, Muster holds back the events of a flapping member, and members -detailed counts the flaps (serf#269)', async () => {
  await using cluster = Tier.ofAgents('-profile=local')
  const handler = noting(cluster)
  const flags = [`-event-handler=member-join,member-failed=${handler}`]
  const real = await cluster.start('serf', 'real', 1, flags)
  const ours = await cluster.start('muster', 'ours', 2, [...flags, `-join=${real.address}`])
  const flapper = await cluster.start('serf', 'flaps', 3, [`-join=${real.address}`])
  const until = (agent: ClusterAgent, status: string) =>
    eventually(
      () => members(agent),
      rows => rows.some(row => row.name === 'flaps' && row.status === status),
      100, // poll often, because the member is held back for only a few seconds
    )
  await Promise.all([until(real, 'alive'), until(ours, 'alive')])
  const heardBy = (name: string, event: string) =>
    linesOf(`${handler}.${name}`).filter(line => line === `${event} flaps`).length
  const heard = (event: string, times: number) =>
    eventually(
      () => heardBy('real', event),
      found => found === times,
    )
  await heard('member-join', 1)
  // Loop until `ours` has held back two joins. One isn't enough, because the first hold lasts only 5 s,
  // and a slow machine may take that long to detect the next failure.
  let flaps = 0
  while (heardBy('ours', 'member-join') >= flaps) {
    expect(++flaps).toBeLessThan(FLAPS_MAX)
    flapper.process.child.kill('SIGSTOP')
    await Promise.all([heard('member-failed', flaps), until(ours, 'failed')])
    flapper.process.child.kill('SIGCONT')
    await heard('member-join', flaps + 1) // Serf reports every join, however often the member flaps
  }
  // The member responds again, but must first stay up for a while.
  expect((await members(ours)).find(row => row.name === 'flaps')?.status).toBe('failed')
  const detailed = new TestProcess([
    process.execPath,
    MUSTER,
    'members',
    '-detailed',
    '-name=flaps',
    `-rpc-addr=${ours.rpc}`,
  ])
  expect(await detailed.exited).toBe(0)
  expect(detailed.output).toMatch(/Flaps: \d+, held back/)
  await until(ours, 'alive') // the member has stayed up long enough
})

test.concurrent('an event handler sees both events when a member leaves and rejoins within a second (serf#393, serf#465)', async () => {
  await using cluster = Tier.ofAgents('-profile=local')
  const handler = noting(cluster)
  const flags = [`-event-handler=member-join,member-leave=${handler}`]
  const real = await cluster.start('serf', 'real', 1, flags)
  const ours = await cluster.start('muster', 'ours', 2, [...flags, `-join=${real.address}`])
  const heardBy = (name: string) =>
    linesOf(`${handler}.${name}`).filter(line => line.endsWith(' blinks'))
  const blinker = () =>
    startSerf(
      {
        name: 'blinks',
        bind: { ip: cluster.ip(3), port: 7946 },
        profile: 'local',
        tags: {},
        leavePropagateDelayMs: 0,
      },
      deps,
    )
  const first = await blinker()
  await first.join([real.address, ours.address])
  for (const name of ['real', 'ours'])
    await eventually(
      () => heardBy(name),
      lines => lines.join() === 'member-join blinks',
    )
  await first.leave({ directTo: ['ours'] })
  // Wait for the leave, because on a busy machine the next join could arrive first and make the leave
  // obsolete.
  await eventually(
    () => members(ours),
    rows => rows.some(row => row.name === 'blinks' && row.status === 'left'),
    10,
  )
  await first.stop()
  await using second = await blinker()
  await second.join([real.address, ours.address])
  await eventually(
    () => heardBy('ours'),
    lines => lines.join() === 'member-join blinks,member-leave blinks,member-join blinks',
  )
  await eventually(
    () => members(real),
    rows => rows.some(row => row.name === 'blinks' && row.status === 'alive'),
  )
})

test.concurrent("unlike in Serf, a slow event handler doesn't delay other handlers", async () => {
  await using cluster = Tier.ofAgents('-profile=local')
  const released = join(cluster.directory, 'released')
  const note = (word: string) => `echo ${word} >> ${cluster.directory}/$SERF_SELF_NAME`
  // Gives up after 30 s if it is never released.
  const waits = `i=0; while [ ! -e ${released} ] && [ $i -lt 300 ]; do sleep 0.1; i=$((i+1)); done`
  const slow = `${note('began')}; ${waits}; ${note('ended')}`
  const flags = [`-event-handler=user:slow=${slow}`, `-event-handler=user:quick=${note('quick')}`]
  const agents = {
    serf: await cluster.start('serf', 'real', 1, flags),
    muster: await cluster.start('muster', 'ours', 2, flags),
  }
  const heardBy = (name: string) => linesOf(join(cluster.directory, name))
  for (const [agent, name] of [
    [agents.serf, 'real'],
    [agents.muster, 'ours'],
  ] as const) {
    await serf(agent, 'event', '-coalesce=false', 'slow')
    await eventually(
      () => heardBy(name),
      lines => lines.join() === 'began',
    )
    await serf(agent, 'event', '-coalesce=false', 'quick')
  }
  await eventually(
    () => heardBy('ours'),
    lines => lines.join() === 'began,quick',
  )
  await new Promise(done => setTimeout(done, 2_000)) // gives Serf enough time to run the quick handler too
  expect(heardBy('real')).toEqual(['began'])
  writeFileSync(released, '')
  for (const [name, lines] of [
    ['real', 'began,ended,quick'],
    ['ours', 'began,quick,ended'],
  ] as const)
    await eventually(
      () => heardBy(name),
      found => found.join() === lines,
    )
})

test.concurrent("a new node with the same name doesn't shut down a single existing node", async () => {
  // Default profile, because `-join` waits only a second in the `local` profile.
  await using theirs = Tier.ofAgents()
  const older = await theirs.start('serf', 'twin', 1)
  // Don't wait for it to start, because it is expected to exit.
  const newcomer = theirs.launch('serf', 'twin', 2, ['-join', older.address])
  // With Serf, both agents exit.
  expect(await Promise.all([older.process.exited, newcomer.process.exited])).toEqual([0, 0])

  await using ours = Tier.ofAgents()
  const first = await ours.start('muster', 'twin', 1)
  const second = new TestProcess([
    programPath('serf'),
    'agent',
    '-node=twin',
    `-bind=${ours.gossip(2)}`,
    `-rpc-addr=${ours.ip(2)}:7373`,
    `-join=${first.address}`,
  ])
  expect(await second.exited).toBe(0) // the new node, a real Serf agent, gives up
  await first.process.untilOutput('no member has voted; this node keeps the name')
  const rows = await members(first)
  expect(rows.map(({ name, addr, status }) => ({ name, addr, status }))).toEqual([
    { name: 'twin', addr: first.address, status: 'alive' },
  ])
})

test.concurrent("a container that returns with its old name and a new address is accepted at once, but a live node's name can't be taken", async () => {
  await using cluster = Tier.ofAgents('-profile=local')
  const real = await cluster.start('serf', 'real', 1)
  const ours = await cluster.start('muster', 'ours', 2, [`-join=${real.address}`])
  await cluster.start('muster', 'also', 3, [`-join=${real.address}`])
  const first = await cluster.start('muster', 'c', 10, [`-join=${ours.address}`])
  const addressSeenBy = async (agent: ClusterAgent) =>
    (await members(agent)).filter(row => row.name === 'c').map(row => `${row.addr} ${row.status}`)
  for (const agent of [real, ours])
    await eventually(
      () => addressSeenBy(agent),
      rows => rows.join() === `${first.address} alive`,
    )
  const thief = await cluster.start('muster', 'c', 11, [`-join=${ours.address}`])
  await thief.process.untilOutput('another node won the vote for this name')
  expect(await addressSeenBy(ours)).toEqual([`${first.address} alive`])
  await thief.process.killAndWait('SIGKILL')
  await first.process.killAndWait('SIGKILL')
  const back = await cluster.start('muster', 'c', 12, [`-join=${ours.address}`])
  await eventually(
    () => addressSeenBy(ours),
    rows => rows.join() === `${back.address} alive`,
  )
  // Serf keeps the dead member's address until the member is reaped.
  expect((await addressSeenBy(real))[0]).toMatch(`${first.address} `)
  await new Promise(done => setTimeout(done, 6_000)) // waits until the vote on the name is over
  expect(back.process.output).not.toContain('another node won the vote for this name')
  expect(await addressSeenBy(ours)).toEqual([`${back.address} alive`])
})

test.concurrent('a cluster re-forms without its seed after all members were down, whichever member starts first (serf#333)', async () => {
  for (const kind of ['serf', 'muster'] as const) {
    await using cluster = Tier.ofAgents('-profile=local')
    const seed = await cluster.start(kind, 'seed', 1)
    const flags = (name: string) => [`-snapshot=${join(cluster.directory, name)}`]
    for (const [name, host] of [
      ['a', 2],
      ['b', 3],
    ] as const)
      await cluster.start(kind, name, host, [...flags(name), `-join=${seed.address}`])
    for (const name of ['a', 'b'])
      await eventually(
        () => members(cluster.agents.get(name) as ClusterAgent),
        rows => rows.length === 3,
      )
    await eventually(
      () =>
        serf(cluster.agents.get('a') as ClusterAgent, 'event', '-coalesce=false', 'tick').then(() =>
          linesOf(join(cluster.directory, 'a')),
        ), // Serf flushes its snapshot file only with the next event
      lines => ['seed', 'b'].every(name => lines.some(line => line.startsWith(`alive: ${name} `))),
      600,
    )
    await Promise.all([...cluster.agents.values()].map(agent => agent.process.killAndWait('SIGKILL')))
    // Tries to rejoin `b` and the seed, which aren't running yet.
    const a = await cluster.start(kind, 'a', 2, flags('a'))
    await eventually(
      () => a.process.output,
      output =>
        /no peer from the snapshot has responded yet|Failed to re-join any previously known node/.test(
          output,
        ),
    )
    // Starts without its snapshot file, so it knows no other member.
    const lonely = await cluster.start(kind, 'b', 3)
    const found = async () => {
      await eventually(
        () => members(lonely),
        rows => rows.filter(row => row.status === 'alive').length === 2,
        50,
        kind === 'muster' ? BROKEN_MS : 8_000,
      )
      return true
    }
    expect(await found().catch(() => false)).toBe(kind === 'muster')
  }
})

test.concurrent("a node that missed a key change is reported in its own log, in the cluster's log and by doctor (serf#579)", async () => {
  const key = () => randomBytes(16).toString('base64')
  const old = key()
  const fresh = key()
  await using cluster = Tier.ofAgents('-profile=local')
  const flags = (name: string) => {
    const path = join(cluster.directory, `${name}.keyring`)
    if (!existsSync(path)) writeFileSync(path, JSON.stringify([old]))
    return [`-keyring-file=${path}`]
  }
  const seed = await cluster.start('muster', 'stays', 1, flags('stays'))
  const away = () => cluster.start('muster', 'away', 2, [...flags('away'), `-join=${seed.address}`])
  const before = await away()
  await cluster.start('serf', 'real', 3, [...flags('real'), `-join=${seed.address}`])
  await eventually(
    () => members(seed),
    rows => rows.length === 3,
  )
  await before.process.killAndWait('SIGKILL')
  await eventually(
    () => members(seed),
    rows => rows.some(row => row.name === 'away' && row.status === 'failed'),
  )
  for (const [flag, which] of [
    ['-install', fresh],
    ['-use', fresh],
    ['-remove', old],
  ] as const)
    await eventually(
      () => serf(seed, 'keys', flag, which), // retry, because each response is a single packet that can be lost
      () => true,
    )
  const back = await away()
  const says = /encrypted with a key that this node does not have.*the same keyring file/
  await eventually(
    () => [seed.process.output, back.process.output],
    outputs => outputs.every(output => says.test(output)),
  )
  // Serf only keeps logging that decryption failed.
  expect(cluster.agents.get('real')?.process.output).not.toMatch(/keyring file|keys -list/)
  // Make the seed contact the node now, because its automatic reconnect may take minutes. The node's
  // earlier join doesn't identify it: on loopback, that join came from 127.0.0.1, which isn't a
  // member's address.
  await expect(serf(seed, 'join', back.address)).rejects.toThrow()
  const socket = join(cluster.directory, 'stays.1/r/agent.sock')
  const doctor = new TestProcess([process.execPath, MUSTER, 'doctor', `-socket=${socket}`])
  expect(await doctor.exited).toBe(1)
  expect(doctor.output).toContain('uses a cluster key that this node does not have')
})
