import { quote } from 'shlex'
import { DEFAULTS, defaultPort, GOSSIP_PORT } from './options.ts'
import type { Setup } from './plan.ts'

/**
 * Returns the `muster init` command for the next host. It sets up a balancer if the ring has none, and
 * otherwise the same application as on this host.
 * @param sudo the prefix of the command: `sudo ` or an empty text
 */
export function nextCommand(setup: Setup, sudo = ''): string {
  const { run, dir, port, pool, ready, scale, hasBalancer } = setup
  const words: string[] = []
  if (!hasBalancer) words.push('--balancer', ...poolOptions(setup))
  else if (run !== undefined) {
    words.push('--run', run, '--dir', dir)
    words.push(...setup.envFile.flatMap(path => ['--env-file', path]))
    if (setup.release !== undefined) words.push('--release', setup.release)
    if (scale !== undefined) words.push('--scale', [...new Set([scale.min, scale.max])].join('-'))
    if (port !== defaultPort(setup)) words.push('--port', String(port))
    if (pool !== DEFAULTS.pool) words.push('--pool', pool)
    if (ready !== DEFAULTS.ready) words.push('--ready', ready)
    if (setup.readyHost !== undefined) words.push('--ready-host', setup.readyHost)
    if (setup.readyTimeout !== undefined) words.push('--ready-timeout', setup.readyTimeout)
  }
  return joinCommand(setup, [setup.key], words, sudo)
}

/** Returns the `muster init` command for one more balancer. The command contains the balancer key. */
export function balancerCommand(setup: Setup, sudo = ''): string {
  const { key, balancerKey, domain, listen } = setup
  const words = ['--balancer', ...domain.flatMap(name => ['--domain', name])]
  if (listen !== DEFAULTS.listen && listen.startsWith(':')) words.push('--listen', listen)
  words.push(...poolOptions(setup))
  return joinCommand(setup, key === undefined ? [] : [key, balancerKey], words, sudo)
}

function poolOptions({ pool, protocol }: Setup): string[] {
  return [
    ...(pool === DEFAULTS.pool ? [] : ['--pool', pool]),
    ...(protocol === undefined ? [] : ['--protocol', protocol]),
  ]
}

/**
 * Builds a `muster init --join …` command line. It names two hosts if two are known, so that it finds
 * the ring while one host is down. The keys are piped from the shell's built-in `echo`, so `ps` does not
 * show them.
 */
function joinCommand(
  { bind, gossipPort, join }: Setup,
  keys: readonly (string | undefined)[],
  options: readonly string[],
  sudo: string,
): string {
  const peers = [...join.slice(0, 1), `${bind}:${gossipPort}`]
  const words = ['muster', 'init', ...peers.flatMap(peer => ['--join', withoutPort(peer)])]
  const input = keys.flatMap(key => (key === undefined ? [] : quote(key))).join(' ')
  if (input !== '') words.push('--key-file', '-')
  return `${input && `echo ${input} | `}${sudo}${[...words, ...options].map(quote).join(' ')}`
}

/** Removes the port from an address if it is the default gossip port. */
function withoutPort(peer: string): string {
  return peer.endsWith(`:${GOSSIP_PORT}`) ? peer.slice(0, -`:${GOSSIP_PORT}`.length) : peer
}
