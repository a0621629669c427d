/** Gives a scenario a network of its own, in which it may lay cables. */
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { EXIT } from '../../src/cli/output/exit.ts'
import { findProgram } from '../../src/sandbox/index.ts'
import { programPath } from './programs.ts'

/** Set for the second process, which runs in the new network. */
const INSIDE = 'PROVE_HAS_OWN_NETWORK'

export function hasOwnNetwork(): boolean {
  return process.env[INSIDE] === '1'
}

/**
 * Runs this command again in a new network namespace, so the network of this machine stays as it
 * is. A user other than root also gets a user namespace.
 * @returns the exit code
 * @throws if something is missing, with what to do
 */
export async function runInOwnNetwork(needsDocker: boolean, signal: AbortSignal): Promise<number> {
  const isRoot = process.getuid?.() === 0
  const flags = isRoot ? ['--net'] : ['--net', '--user', '--map-root-user']
  findProgram('haproxy')
  if (needsDocker) checkDocker(isRoot)
  checkNetwork(flags)
  const script = `${programPath('ip')} link set lo up && exec setpriv --pdeathsig TERM "$@"`
  const again = [process.execPath, ...process.execArgv, ...process.argv.slice(1)]
  const child = spawn(programPath('unshare'), [...flags, 'sh', '-c', script, 'sh', ...again], {
    detached: true, // Ctrl-C must not reach the agents: they would stop under load
    env: { ...process.env, PATH: `${process.env['PATH']}:/usr/sbin:/sbin`, [INSIDE]: '1' },
    stdio: ['ignore', 'inherit', 'inherit'],
  })
  signal.addEventListener('abort', () => child.kill('SIGTERM'))
  const [exitCode] = (await once(child, 'exit')) as [number | null]
  return exitCode ?? (signal.aborted ? 130 : EXIT.failed)
}

function checkDocker(isRoot: boolean): void {
  const advice = 'Without --containers, the replicas are processes'
  if (!isRoot)
    throw new Error(`--containers needs root, to start a Docker engine for each host. ${advice}`)
  try {
    for (const name of ['dockerd', 'docker']) programPath(name)
  } catch (cause) {
    throw new Error(`--containers needs Docker: apt-get install docker.io. ${advice}`, { cause })
  }
}

function checkNetwork(flags: readonly string[]): void {
  const script = 'ip link add name one type bridge && ip link add name two type veth peer name three'
  const { status, stderr } = spawnSync(
    programPath('unshare'),
    [...flags, '--pid', '--fork', '--mount-proc', 'sh', '-c', script],
    { env: { PATH: `${process.env['PATH']}:/usr/sbin:/sbin` }, encoding: 'utf8' },
  )
  if (status !== 0)
    throw new Error(
      `the hosts of this scenario are network namespaces, and this user cannot make them (${stderr.trim()}). ` +
        'It needs the package iproute2, and root or user namespaces. Only the scenarios scale and address need that',
    )
}
