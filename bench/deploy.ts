/**
 * Measures how long you wait for a one-line change to be deployed to two hosts under load, with and
 * without a worker. A second benchmark deploys Next.js to three hosts, to measure the cost of its
 * builds.
 */
import { chmodSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { copyNextApp, nextService, setNextVersion } from '../test/harness/next-app.ts'
import { median } from '../test/harness/median.ts'
import { DeployTier } from '../test/harness/deploy-tier.ts'
import { loadOn } from '../test/harness/tier.ts'
import type { Bench } from './bench.ts'
import { head, row } from './table.ts'

const HOSTS = [1, 2]
const NEXT_HOSTS = [1, 2, 3]
const ROUNDS = 5
const WEB = { command: 'node app.js', ready: { http: '/' }, domains: '*' }

interface Round {
  readonly seconds: number
  /** The amount of data that the last host received, including SSH's overhead. */
  readonly kilobytes: number
}

export async function deployTable(bench: Bench): Promise<void> {
  // The application's user must be able to traverse this run's private temporary directory.
  chmodSync(tmpdir(), 0o711)
  const plain = await roundsOf(false)
  const withWorker = await roundsOf(true)
  bench.each('deploy', { plain, withWorker })
  const valuesOf = (key: keyof Round) =>
    [withWorker.map(round => round[key]), plain.map(round => round[key])] as const
  const seconds = valuesOf('seconds')
  console.log(head(`a changed line, with a worker (n=${ROUNDS})`, 'without'))
  console.log(row('seconds', ...seconds, 1))
  console.log(row('kB by SSH to one host', ...valuesOf('kilobytes'), 1))
  bench.ratio('a deploy: with a worker / without', median(seconds[0]) / median(seconds[1]))
}

/** Prints the build cost and the data transferred, for the first deploy and for a one-line change. */
export async function nextjsTable(): Promise<void> {
  chmodSync(tmpdir(), 0o711)
  await using fleet = await DeployTier.open(NEXT_HOSTS)
  const folder = fleet.folderOf('shop')
  const npmCache = join(fleet.tier.directory, 'npm')
  copyNextApp(folder, npmCache)
  const { build, env, ...web } = nextService(fleet.onHosts(npmCache))
  // `times` prints the user and system time of the shell, and in a second line those of its children.
  const timed = `${build} && times >>"$MIGRATIONS"`
  fleet.configure('shop', NEXT_HOSTS, {
    web: { ...web, build: timed, env: { ...env, ...fleet.env }, domains: '*' },
  })
  const counters = await Promise.all(NEXT_HOSTS.map(host => countSsh(fleet, host, ['input', 'output'])))
  const bytes = async () => sum(await Promise.all(counters.map(read => read())))
  console.log(head('Next.js on three hosts (n=1)', ''))
  for (const name of ['first deploy', 'changed line']) {
    setNextVersion(folder, name)
    fleet.commit('shop', 'next')
    const bytesBefore = await bytes()
    const linesBefore = fleet.migrations().length
    const { status, output } = await fleet.muster('shop', ['deploy'])
    if (status !== 0) throw new Error(output)
    const lines = fleet.migrations().slice(linesBefore)
    const times = [...lines.join().matchAll(/(\d+)m([\d.]+)s/g)]
    const seconds = sum(times.map(time => 60 * Number(time[1]) + Number(time[2])))
    console.log(row(`${name}: builds`, [lines.length / 2], []))
    console.log(row(`${name}: CPU seconds of all builds`, [seconds], []))
    console.log(row(`${name}: MB by SSH, all hosts`, [((await bytes()) - bytesBefore) / 1e6], [], 1))
  }
}

/**
 * Starts counting the bytes of a host's SSH connections.
 * @returns a function that reads the count
 */
async function countSsh(fleet: DeployTier, host: number, hooks: readonly ('input' | 'output')[]) {
  const nft = (command: string) => fleet.machines.network.exec(host, 'nft', command)
  for (const hook of hooks) {
    const rule = `tcp ${hook === 'input' ? 'dport' : 'sport'} 22 counter`
    await nft(
      `add table inet bench { chain ${hook} { type filter hook ${hook} priority 0; ${rule}; }; }`,
    )
  }
  return async () => {
    const counts = (await nft('list table inet bench')).matchAll(/bytes (\d+)/g)
    return sum([...counts].map(count => Number(count[1])))
  }
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0)
}

async function roundsOf(hasWorker: boolean): Promise<Round[]> {
  await using fleet = await DeployTier.open(HOSTS)
  const bytes = await countSsh(fleet, 2, ['input'])
  fleet.commit('shop', 'v0')
  const { env } = fleet
  const jobs = hasWorker ? { command: 'node app.js work', env } : undefined
  fleet.configure('shop', HOSTS, { web: { ...WEB, env }, jobs })
  const deploy = async () => {
    const { status, output } = await fleet.muster('shop', ['deploy'])
    if (status !== 0) throw new Error(output)
  }
  await deploy()
  await using _load = loadOn(fleet.tier)
  const rounds: Round[] = []
  for (let round = 1; round <= ROUNDS; round++) {
    fleet.commit('shop', `v${round}`)
    const bytesBefore = await bytes()
    const startMs = performance.now()
    await deploy()
    const seconds = (performance.now() - startMs) / 1_000
    rounds.push({ seconds, kilobytes: ((await bytes()) - bytesBefore) / 1_000 })
  }
  return rounds
}
