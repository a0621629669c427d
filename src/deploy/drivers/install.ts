/** Executes the steps that set a host up. */
import { createReadStream } from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { runtimeOf } from '../../application/index.ts'
import { JobQueue, memoize, messageOf, ownFolder, run, scriptCommand } from '../../base/tools/index.ts'
import type { HostFacts } from '../plan/facts.ts'
import { CPUS } from '../plan/hosts.ts'
import { packagesText } from '../plan/step-text.ts'
import type { StepOf } from '../plan/steps.ts'
import type { System } from '../protocol/survey.ts'
import { endpointOf, type Tunnel } from '../protocol/tunnel.ts'
import { download, installRuntime, pins } from './runtimes.ts'
import { call, onEach, type Work } from './work.ts'

interface Installation {
  readonly host: string
  readonly packages: readonly string[]
  readonly muster?: string | undefined
  readonly isUpgrade?: boolean
}

/** Running agents are upgraded one by one. @throws ProgramError */
export async function installAll(
  all: readonly Installation[],
  hosts: readonly HostFacts[],
  work: Work,
): Promise<void> {
  const upgrades = new JobQueue()
  await onEach(all, step => {
    const start = () => install(step, hosts.find(({ label }) => label === step.host)?.system, work)
    return step.isUpgrade ? upgrades.run(start) : start()
  })
}

export async function installWireGuard(
  { host, packages }: StepOf<'tunnel-key'>,
  work: Work,
): Promise<void> {
  work.output.say(`installing ${packagesText({ packages })}`, host)
  await runInstaller(host, ['-', '--no-install-recommends', ...packages], [], work) // wireguard-tools recommends a kernel
  await call(work, host, 'makeTunnelKey', {})
}

/** @throws an error that names the port to open */
export async function connectTunnels(
  steps: readonly StepOf<'tunnel'>[],
  hosts: readonly HostFacts[],
  work: Work,
): Promise<void> {
  await onEach(steps, async ({ host, input }) => {
    await call(work, host, 'tunnel', input)
    if (tunnelOn(host, hosts) === undefined)
      work.output.say(
        `WireGuard is up, with address ${input.self.ip} on UDP port ${input.self.port}`,
        host,
      )
  })
  await onEach(steps, ({ host, input }) => awaitPeers(host, input, hosts, work))
}

export async function joinCluster(
  { host, name, isBalancer, input }: StepOf<'first-balancer' | 'join'>,
  hosts: readonly HostFacts[],
  work: Work,
): Promise<void> {
  const tunnel = tunnelOn(host, hosts)
  // An earlier deploy may have stopped at a closed port.
  if (tunnel !== undefined && tunnel.self.ip === input.bind) await awaitPeers(host, tunnel, hosts, work)
  const { wasSetUp } = await call(work, host, 'init', input)
  const done = `${input.join.length === 0 ? 'founded' : 'joined'} the cluster as ${name}${isBalancer ? ', a load balancer' : ''}`
  work.output.say(wasSetUp ? 'another deploy set up this host in the meantime' : done, host)
}

/** A demotion never fails, because the release runs already. */
export async function changeAgent(
  step: StepOf<'renew-join' | 'promote' | 'demote'>,
  work: Work,
): Promise<void> {
  const { host } = step
  const { output } = work
  if (step.kind === 'renew-join') await call(work, host, 'setJoinList', step.input)
  else if (step.kind === 'promote') {
    await call(work, host, 'promote', step.input)
    output.say(
      step.wasBalancer
        ? 'now has the same balancer key as the other load balancers'
        : 'is now a load balancer',
      host,
    )
  } else
    await call(work, host, 'demote', {}).then(
      () =>
        output.say(
          'is no longer a load balancer. Keep in mind that it had access to the balancer key and to the secrets of its releases',
          host,
        ),
      failure => output.remark({ code: 'not-demoted', host, problem: messageOf(failure) }),
    )
}

async function install(
  { host, muster, packages }: Installation,
  system: System | undefined,
  work: Work,
): Promise<void> {
  const cpu = CPUS[system?.cpu ?? ''] ?? ''
  const ofApt = packages.filter(name => runtimeOf(name) === undefined)
  const { version } = pins()
  const node =
    muster && system?.node !== `v${version}`
      ? [await download({ name: 'node', version }, cpu, work)]
      : []
  work.output.say(`installing ${packagesText({ muster, packages })}`, host)
  if (muster || ofApt.length > 0) await runInstaller(host, [muster ?? '-', ...ofApt], node, work)
  if (muster) work.connectionTo(host).endReceiver()
  for (const runtime of packages.flatMap(name => runtimeOf(name) ?? []))
    await installRuntime(runtime, cpu, work.connectionTo(host), work)
}

/** @param archives come before that of Muster, so that an upload that ends between them has no install.sh */
async function runInstaller(
  host: string,
  args: readonly string[],
  archives: readonly string[],
  work: Work,
): Promise<void> {
  await work.connectionTo(host).run(scriptCommand('unpack.sh', ...args), {
    signal: work.signal,
    onLine: line => work.output.progress(line, host),
    input: Readable.from([...archives, await packMuster(work)]).flatMap((path: string) =>
      createReadStream(path),
    ),
    failure: 'the installation failed:',
  })
}

const packMuster = memoize(async ({ folder }: Work): Promise<string> => {
  const archive = join(folder, 'muster.tgz')
  const files = ['bin', 'dist', 'packaging', 'package.json', 'examples/service-managers/muster.service']
  // Without this variable, macOS adds a hidden file for each file's attributes.
  await run(['tar', '-czf', archive, '-C', ownFolder(), ...files], {
    env: { ...process.env, COPYFILE_DISABLE: '1' },
  })
  return archive
})

/** Waits for those peers that this deploy reaches. */
async function awaitPeers(
  host: string,
  { self, peers }: Tunnel,
  hosts: readonly HostFacts[],
  work: Work,
): Promise<void> {
  const reached = hosts.map(({ muster }) => muster?.network.tunnelKey?.publicKey)
  const keys = peers.map(({ publicKey }) => publicKey).filter(key => reached.includes(key))
  const { silent } = await call(work, host, 'handshakes', { keys })
  const problems = peers
    .filter(({ publicKey }) => silent.includes(publicKey))
    .map(peer =>
      endpointOf(peer, self) === undefined
        ? `this host has no IP version (IPv4 or IPv6) in common with ${peer.label}`
        : `WireGuard cannot reach ${peer.label} at ${endpointOf(peer, self)}. Open UDP port ${peer.port} on that host and ${self.port} on this one, including in your provider's firewall. If that address is wrong, set public_ip in "hosts"`,
    )
  if (problems.length > 0) throw new Error(problems.join('\n'))
}

function tunnelOn(host: string, hosts: readonly HostFacts[]): Tunnel | undefined {
  return hosts.find(({ label }) => label === host)?.muster?.network.tunnel
}
