/**
 * A changed line reaches two hosts under load: by `muster deploy`, and by Capistrano with `muster restart`.
 * Then Next.js reaches three hosts, for the cost of its builds.
 */
import { execFileSync } from 'node:child_process'
import { appendFileSync, chmodSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { copyNextApp, nextService, setNextVersion } from '../harness/next-app.ts'
import { programPath } from '../harness/programs.ts'
import { DeployTier } from '../harness/deploy-tier.ts'
import { TestProcess } from '../harness/test-process.ts'
import { loadOn } from '../harness/tier.ts'
import type { Bench } from './bench.ts'
import { head, row } from './table.ts'

const HOSTS = [1, 2]
const NEXT_HOSTS = [1, 2, 3]
const ROUNDS = 5
/** `muster deploy` watches the first host for this time, and it is taken off. */
const WATCH_S = 3
const WEB = { command: 'node app.js', ready: { http: '/' } }

interface Round {
  readonly seconds: number
  /** The bytes that the last host has received, with SSH's own. */
  readonly kilobytes: number
}

export async function deployTable(bench: Bench): Promise<void> {
  chmodSync(tmpdir(), 0o711) // it is this run's own folder, and the application's user must pass it
  bench.note('muster deploy')
  const ours = await roundsOf(withMuster, WATCH_S)
  bench.note('Capistrano')
  const theirs = await roundsOf(withCapistrano)
  bench.each('deploy', { ours, theirs })
  const rowOf = (name: string, key: keyof Round) =>
    row(
      name,
      ours.map(round => round[key]),
      theirs.map(round => round[key]),
      1,
    )
  console.log(head(`a changed line on two hosts (n=${ROUNDS})`, 'capistrano'))
  console.log(rowOf('seconds, without the watch', 'seconds'))
  console.log(rowOf('kB by SSH to one host', 'kilobytes'))
  bench.note('Next.js')
  await nextRows()
}

/** Prints the builds and the bytes of the first deploy, and of a changed line. */
async function nextRows(): Promise<void> {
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
    const [bytesBefore, linesBefore] = [await bytes(), fleet.migrations().length]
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

/** Begins to count the bytes of a host's SSH connections. @returns a function that reads the count */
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

/** @param prepare makes the first deploy, and returns the function for the next ones */
async function roundsOf(
  prepare: (fleet: DeployTier) => Promise<() => Promise<void>>,
  watchS = 0,
): Promise<Round[]> {
  await using fleet = await DeployTier.open(HOSTS)
  const bytes = await countSsh(fleet, 2, ['input'])
  fleet.commit('shop', 'v0')
  const deploy = await prepare(fleet)
  await using _load = loadOn(fleet.tier)
  const rounds: Round[] = []
  for (let round = 1; round <= ROUNDS; round++) {
    fleet.commit('shop', `v${round}`)
    const [bytesBefore, startMs] = [await bytes(), performance.now()]
    await deploy()
    const seconds = (performance.now() - startMs) / 1_000 - watchS
    rounds.push({ seconds, kilobytes: ((await bytes()) - bytesBefore) / 1_000 })
  }
  return rounds
}

async function withMuster(fleet: DeployTier) {
  fleet.configure('shop', HOSTS, { web: { ...WEB, domains: '*', env: fleet.env } })
  const deploy = async () => {
    const { status, output } = await fleet.muster('shop', ['deploy', '--watch-for', `${WATCH_S}s`])
    if (status !== 0) throw new Error(output)
  }
  await deploy()
  return deploy
}

/** Each host has its own `/run`, so the releases are there. The hosts fetch the commit from a shared folder. */
async function withCapistrano(fleet: DeployTier) {
  const folder = join(fleet.tier.directory, 'cap')
  const key = join(folder, 'key') // its SSH library needs another gem for Ed25519
  mkdirSync(join(folder, 'config/deploy'), { recursive: true })
  execFileSync('ssh-keygen', ['-q', '-t', 'ecdsa', '-m', 'PEM', '-N', '', '-f', key])
  appendFileSync(join(fleet.tier.directory, 'key.pub'), readFileSync(`${key}.pub`))
  const files = {
    Capfile: `require 'capistrano/setup'\nrequire 'capistrano/deploy'\nrequire 'capistrano/scm/git'\ninstall_plugin Capistrano::SCM::Git`,
    'config/deploy.rb': `set :application, 'shop'
      set :repo_url, '${fleet.folderOf('shop')}'
      set :branch, 'HEAD'
      set :deploy_to, '/run/shop'
      set :tmp_dir, '/run'
      set :ssh_options, keys: ['${key}'], keys_only: true, config: false, verify_host_key: :never
      after 'deploy:publishing', :restart do
        on(primary(:web)) { execute 'muster restart web --all-hosts' } unless ENV['FIRST']
      end`,
    'config/deploy/production.rb': `role :web, %w[${HOSTS.map(host => fleet.destination(host)).join(' ')}]`,
  }
  for (const [name, text] of Object.entries(files)) writeFileSync(join(folder, name), `${text}\n`)
  const deploy = async (env: Record<string, string> = {}) => {
    const cap = new TestProcess(['env', '-C', folder, programPath('cap'), 'production', 'deploy'], env)
    if ((await cap.exited) !== 0) throw new Error(cap.output)
  }
  await deploy({ FIRST: '1' })
  for (const agent of HOSTS.map(host => fleet.agent(host))) {
    const path = join(agent.directory, 'muster.yaml')
    const config = JSON.parse(readFileSync(path, 'utf8')) as { balancer?: object }
    const web = { ...WEB, cwd: '/run/shop/current', pool: 'web', port: 'auto', env: fleet.env }
    const balancer = config.balancer && { ...config.balancer, pools: { web: { domains: '*' } } }
    writeFileSync(path, JSON.stringify({ ...config, balancer, services: { web } }))
    await fleet.tier.ask(agent, 'apply')
  }
  return deploy
}
