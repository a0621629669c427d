import { expect, test } from 'vitest'
import { replayOf, simProgram } from './options.ts'

/** Returns the kind of run that `args` ask for, with its options. Simulates nothing. */
async function read(...args: string[]): Promise<object | undefined> {
  let found: object | undefined
  const note = (kind: string) => async (options: object) => void (found = { kind, ...options })
  const sim = simProgram({
    random: note('random'),
    scenario: note('scenario'),
    lifeguard: note('lifeguard'),
    scale: note('scale'),
    placement: note('placement'),
    address: note('address'),
    traffic: note('traffic'),
  })
  for (const command of [sim, ...sim.commands])
    command.configureOutput({ writeOut() {}, writeErr() {} })
  await sim.parseAsync(args, { from: 'user' })
  return found
}

test('without arguments, the simulator runs random tests of 100 members', async () => {
  expect(await read()).toMatchObject({ kind: 'random', members: 100 })
})

test('small rings have Serf above memberlist, large ones memberlist alone, unless told otherwise', async () => {
  expect(await read('--members=100')).toMatchObject({ core: 'serf' })
  expect(await read('--members=1000')).toMatchObject({ core: 'memberlist' })
  expect(await read('--members=1000', '--core=serf')).toMatchObject({ core: 'serf' })
})

test('the command that replays a ring names only what is not the usual, and is understood', async () => {
  expect(replayOf({ members: 100, core: 'serf', seed: 9041 })).toBe('npm run sim -- --seed=9041')
  const ring = { members: 1000, core: 'serf', seed: 9041 } as const
  const [, args = ''] = replayOf(ring).split(' -- ')
  expect(await read(...args.split(' '))).toMatchObject(ring)
})

test('the options of a scenario are passed on as keys of its file', async () => {
  expect(
    await read('scenario', 'storm.yaml', '--members', '9', '--partition=for=1s', '-o', 'json'),
  ).toMatchObject({
    file: 'storm.yaml',
    flags: { members: ['9'], partitions: ['for=1s'] },
    output: 'json',
  })
  expect(await read('scenario', '--loss', '0.1', '--seed=7')).toMatchObject({
    file: undefined,
    flags: { loss: ['0.1'], from: ['7'], seeds: ['1'] },
  })
})

test('the studies take sizes and seeds', async () => {
  expect(await read('scale', '--members', '10,100', '--seeds=2', '--from=5')).toMatchObject({
    kind: 'scale',
    members: [10, 100],
    seeds: [5, 6],
  })
  expect(await read('lifeguard', '--full')).toMatchObject({ kind: 'lifeguard', full: true })
})

test.each([
  ['--members=1', 'not a whole number'],
  ['--members=1e3', 'not a whole number'],
  ['--seeds=0', 'not a whole number'],
  ['--seed=-1', 'not a whole number'],
  ['--jobs=', 'not a whole number'],
  ['--core=raft', 'none of serf, memberlist'],
  ['--job=2', 'unknown option'],
  ['--full', 'unknown option'],
  ['scenario a.yaml stray', 'too many arguments'],
  ['scenario a.yaml -o pdf', 'not a format'],
  ['scenario a.yaml --full', 'unknown option'],
  ['scale --full', 'unknown option'],
  ['scale --loss=0.1', 'unknown option'],
  ['scale --plot /nowhere/a.svg', 'cannot be written'],
  ['lifeguard --members=10', 'unknown option'],
])('"%s" is refused before anything starts', async (line, error) => {
  await expect(read(...line.split(' '))).rejects.toThrow(error)
})

test('the help starts no run', async () => {
  await expect(read('--help', '--members', '1000')).rejects.toMatchObject({ exitCode: 0 })
})
