/** Executes the steps that provision a host. */
import { createReadStream } from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { parseRuntimePackageName } from '../../application/index.ts'
import {
  memoize,
  messageOf,
  findInstallDirectory,
  run,
  buildScriptCommand,
} from '../../base/tools/index.ts'
import type { HostFacts } from '../plan/facts.ts'
import { CPUS } from '../plan/hosts.ts'
import { packagesText } from '../plan/step-text.ts'
import type { StepOf } from '../plan/steps.ts'
import type { System } from '../protocol/survey.ts'
import { choosePeerEndpoint, type Tunnel } from '../protocol/tunnel.ts'
import { downloadRuntime, installRuntime, readPinnedVersions } from './runtimes.ts'
import { callHost, runOnEachHost, type CommandContext } from './work.ts'

interface Installation {
  readonly host: string
  readonly packages: readonly string[]
  readonly muster?: string | undefined
  readonly isUpgrade?: boolean
}

/**
 * Installs Muster and packages on the hosts. Hosts that already have Muster are upgraded first and one
 * at a time, so that no other host is touched after an upgrade has failed.
 * @throws Error that names the host if an installation fails.
 */
export async function installOnHosts(
  installations: readonly Installation[],
  hosts: readonly HostFacts[],
  work: CommandContext,
): Promise<void> {
  const install = (step: Installation) =>
    installOnHost(step, hosts.find(({ label }) => label === step.host)?.system, work)
  const upgrades = installations.filter(({ isUpgrade }) => isUpgrade)
  for (const step of upgrades) await runOnEachHost([step], install)
  await runOnEachHost(
    installations.filter(step => !upgrades.includes(step)),
    install,
  )
}

export async function installWireGuard(
  { host, packages }: StepOf<'tunnel-key'>,
  work: CommandContext,
): Promise<void> {
  work.output.say(`installing ${packagesText({ packages })}`, host)
  // Skip recommended packages, because for wireguard-tools they include a Linux kernel.
  await runInstaller(host, ['-', '--no-install-recommends', ...packages], [], work)
  await callHost(work, host, 'makeTunnelKey', {})
}

/**
 * Configures WireGuard on the hosts, and waits until each host has reached its peers.
 * @throws Error that names the UDP port to open if a peer is unreachable.
 */
export async function connectTunnels(
  steps: readonly StepOf<'tunnel'>[],
  hosts: readonly HostFacts[],
  work: CommandContext,
): Promise<void> {
  await runOnEachHost(steps, async ({ host, input }) => {
    await callHost(work, host, 'tunnel', input)
    if (findTunnel(host, hosts) === undefined)
      work.output.say(
        `WireGuard is up, with address ${input.self.ip} on UDP port ${input.self.port}`,
        host,
      )
  })
  await runOnEachHost(steps, ({ host, input }) => awaitTunnelPeers(host, input, hosts, work))
}

export async function joinCluster(
  { host, name, isBalancer, input }: StepOf<'first-balancer' | 'join'>,
  hosts: readonly HostFacts[],
  work: CommandContext,
): Promise<void> {
  const tunnel = findTunnel(host, hosts)
  // Check that the tunnel works before joining through it. An earlier deploy may have configured the
  // tunnel and then failed because WireGuard's UDP port was blocked.
  if (tunnel !== undefined && tunnel.self.ip === input.bind)
    await awaitTunnelPeers(host, tunnel, hosts, work)
  const { wasSetUp } = await callHost(work, host, 'init', input)
  const done = `${input.join.length === 0 ? 'founded' : 'joined'} the cluster as ${name}${isBalancer ? ', a load balancer' : ''}`
  work.output.say(wasSetUp ? 'another deploy set up this host in the meantime' : done, host)
}

/**
 * Updates an agent's join list, makes the agent a load balancer (`promote`), or removes that role
 * (`demote`). A failed demotion only prints a warning, because the new release is already running by
 * then.
 */
export async function reconfigureAgent(
  step: StepOf<'renew-join' | 'promote' | 'demote'>,
  work: CommandContext,
): Promise<void> {
  const { host } = step
  const { output } = work
  if (step.kind === 'renew-join') await callHost(work, host, 'setJoinList', step.input)
  else if (step.kind === 'promote') {
    await callHost(work, host, 'promote', step.input)
    output.say(
      step.wasBalancer
        ? 'now has the same balancer key as the other load balancers'
        : 'is now a load balancer',
      host,
    )
  } else
    await callHost(work, host, 'demote', {}).then(
      () =>
        output.say(
          'is no longer a load balancer. Keep in mind that it had access to the balancer key and to the secrets of its releases',
          host,
        ),
      failure => output.remark({ code: 'not-demoted', host, problem: messageOf(failure) }),
    )
}

async function installOnHost(
  { host, muster, packages }: Installation,
  system: System | undefined,
  work: CommandContext,
): Promise<void> {
  const cpu = CPUS[system?.cpu ?? ''] ?? ''
  const aptPackages = packages.filter(name => parseRuntimePackageName(name) === undefined)
  const { version } = readPinnedVersions()
  const node =
    muster && system?.node !== `v${version}`
      ? [await downloadRuntime({ name: 'node', version }, cpu, work)]
      : []
  work.output.say(`installing ${packagesText({ muster, packages })}`, host)
  if (muster || aptPackages.length > 0)
    await runInstaller(host, [muster ?? '-', ...aptPackages], node, work)
  if (muster) work.connectionTo(host).endReceiver()
  for (const runtime of packages.flatMap(name => parseRuntimePackageName(name) ?? []))
    await installRuntime(runtime, cpu, work.connectionTo(host), work)
}

/**
 * Uploads Muster to a host and runs its installer.
 * @param archives Additional archives to upload. They are sent before Muster's archive, which contains
 *   `install.sh`, so that the installer can't run if the upload is cut off between two archives.
 */
async function runInstaller(
  host: string,
  args: readonly string[],
  archives: readonly string[],
  work: CommandContext,
): Promise<void> {
  await work.connectionTo(host).run(buildScriptCommand('unpack.sh', ...args), {
    signal: work.signal,
    onLine: line => work.output.progress(line, host),
    input: Readable.from([...archives, await packMuster(work)]).flatMap((path: string) =>
      createReadStream(path),
    ),
    failure: 'the installation failed:',
  })
}

const packMuster = memoize(async ({ directory }: CommandContext): Promise<string> => {
  const archive = join(directory, 'muster.tgz')
  const files = ['bin', 'dist', 'packaging', 'package.json', 'examples/service-managers/muster.service']
  // Without `COPYFILE_DISABLE`, tar on macOS adds a hidden file for each file's extended attributes.
  await run(['tar', '-czf', archive, '-C', findInstallDirectory(), ...files], {
    env: { ...process.env, COPYFILE_DISABLE: '1' },
  })
  return archive
})

/**
 * Waits for a WireGuard handshake between `host` and each peer that this deploy is connected to. Throws
 * if a peer doesn't respond.
 */
async function awaitTunnelPeers(
  host: string,
  { self, peers }: Tunnel,
  hosts: readonly HostFacts[],
  work: CommandContext,
): Promise<void> {
  const reached = hosts.map(({ muster }) => muster?.network.tunnelKey?.publicKey)
  const keys = peers.map(({ publicKey }) => publicKey).filter(key => reached.includes(key))
  const { silent } = await callHost(work, host, 'handshakes', { keys })
  const problems = peers
    .filter(({ publicKey }) => silent.includes(publicKey))
    .map(peer =>
      choosePeerEndpoint(peer, self) === undefined
        ? `this host has no IP version (IPv4 or IPv6) in common with ${peer.label}`
        : `WireGuard cannot reach ${peer.label} at ${choosePeerEndpoint(peer, self)}. Open UDP port ${peer.port} on that host and ${self.port} on this one, including in your provider's firewall. If that address is wrong, set public_ip in "hosts"`,
    )
  if (problems.length > 0) throw new Error(problems.join('\n'))
}

function findTunnel(host: string, hosts: readonly HostFacts[]): Tunnel | undefined {
  return hosts.find(({ label }) => label === host)?.muster?.network.tunnel
}
