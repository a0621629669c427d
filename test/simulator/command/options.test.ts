import { expect, test } from 'vitest'
import { replayOf, simProgram } from './options.ts'

/**
 * Parses `args` without simulating anything, and returns the kind of run that they ask for, with its
 * options.
 */
async function read(...args: string[]): Promise<object | undefined> {
  let found: object | undefined
  const note = (kind: string) => async (options: object) => void (found = { kind, ...options })
  const sim = simProgram({
    random: note('random'),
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

test('by default, small clusters run Serf on top of memberlist, and large clusters run only memberlist', async () => {
  expect(await read('--members=100')).toMatchObject({ core: 'serf' })
  expect(await read('--members=1000')).toMatchObject({ core: 'memberlist' })
  expect(await read('--members=1000', '--core=serf')).toMatchObject({ core: 'serf' })
})

test('the command that replays a cluster lists only non-default options, and parses back to the same cluster', async () => {
  expect(replayOf({ members: 100, core: 'serf', seed: 9041 })).toBe('npm run sim -- --seed=9041')
  const cluster = { members: 1000, core: 'serf', seed: 9041 } as const
  const [, args = ''] = replayOf(cluster).split(' -- ')
  expect(await read(...args.split(' '))).toMatchObject(cluster)
})

test.each([
  ['--members=1', 'not a whole number'],
  ['--members=1e3', 'not a whole number'],
  ['--seeds=0', 'not a whole number'],
  ['--seed=-1', 'not a whole number'],
  ['--jobs=', 'not a whole number'],
  ['--core=raft', 'not one of serf, memberlist'],
  ['--job=2', 'unknown option'],
  ['placement stray', 'too many arguments'],
  ['placement -o pdf', 'not a format'],
  ['address --members=10', 'unknown option'],
])('"%s" is refused before anything starts', async (line, error) => {
  await expect(read(...line.split(' '))).rejects.toThrow(error)
})

test("--help doesn't start a run", async () => {
  await expect(read('--help', '--members', '1000')).rejects.toMatchObject({ exitCode: 0 })
})
