/** Decides what `muster init` writes, or why it refuses to set up the host. */
import { formatAddress, isLoopback, isPrivate, parseHostPort } from '../base/tools/index.ts'
import type { InitHostFacts } from './facts.ts'
import { GOSSIP_PORT, type InitOptions } from './options.ts'
import type { Note, InitProblem } from './sentences.ts'

/** What `muster init` has decided to do, before it writes anything. */
export interface InitPlan {
  /** The reasons to refuse the setup. If there are any, nothing is written. */
  readonly problems: readonly InitProblem[]
  readonly notes: readonly Note[]
  readonly setup: ResolvedInitOptions
}

/**
 * The options of `muster init`, completed with the values that were detected or generated on this host.
 */
export interface ResolvedInitOptions extends InitOptions {
  readonly bind: string
  /**
   * The network interface that has the address `bind`. If set, the agent uses whichever address the
   * interface currently has. If undefined, the agent always uses `bind`.
   */
  readonly interface?: string | undefined
  readonly gossipPort: number
  /** True if the cluster already has a load balancer, or if this host will be one. */
  readonly hasBalancer: boolean
}

/**
 * Decides how to set up a host, and collects the problems that prevent the setup.
 * @param newKey generates a key. It is called for the cluster key on the first host, and for the
 *   balancer key on the first load balancer.
 */
export function planInit(options: InitOptions, host: InitHostFacts, newKey: () => string): InitPlan {
  const hadBalancer = host.cluster?.members.some(member => member.isBalancer) === true
  const isFirstBalancer = !hadBalancer && host.cluster?.state !== 'silent'
  const balancerKey = options.balancerKey ?? (isFirstBalancer ? newKey() : undefined)
  const setup = {
    ...options,
    bind: options.bind ?? host.ips[0] ?? '',
    interface: options.bind === undefined ? host.interfaces?.get(host.ips[0] ?? '') : undefined,
    gossipPort: findFreeGossipPort(host),
    join: options.join.map(withDefaultGossipPort),
    key: options.key ?? (host.cluster === undefined ? newKey() : undefined),
    balancerKey: options.balancer ? balancerKey : undefined,
    hasBalancer: options.balancer || hadBalancer,
  }
  const problems = [
    ...(options.balancer ? listBalancerProblems(setup, host) : []),
    ...listSerfProblems(host),
    ...listClusterProblems(setup, host),
  ]
  return { problems, notes: listNotes(setup, host), setup }
}

/**
 * Adds the default gossip port to a peer's address if it has no port. Otherwise, the agent would assume
 * that the peer uses the same port as the agent itself, which isn't always the default.
 */
function withDefaultGossipPort(peer: string): string {
  const parsed = parseHostPort(peer, GOSSIP_PORT)
  return parsed === undefined ? peer : formatAddress({ ip: parsed.host, port: parsed.port })
}

/** Finds a free gossip port. The port after it must also be free, because agents listen on both. */
function findFreeGossipPort({ ports }: InitHostFacts): number {
  let port = GOSSIP_PORT
  while (ports.has(port) || ports.has(port + 1)) port += 2
  return port
}

/** Returns the reasons why this host cannot become a load balancer. */
export function listBalancerProblems(options: InitOptions, host: InitHostFacts): InitProblem[] {
  const port = parseBindPort(options.listen)
  const holder = host.ports.get(port)
  const busy = holder === undefined ? [] : [{ code: 'balancer-port', port, ...holder } as const]
  return [...busy, ...listHaproxyProblems(options, host)]
}

function listSerfProblems({ ports }: InitHostFacts): InitProblem[] {
  const holder = ports.get(GOSSIP_PORT)
  return holder && /^serf\b/.test(holder.process) ? [{ code: 'serf-runs', ...holder }] : []
}

function parseBindPort(bind: string): number {
  return Number(/(\d+)(?: |$)/.exec(bind)?.[1])
}

function listHaproxyProblems({ force }: InitOptions, host: InitHostFacts): InitProblem[] {
  if (!host.hasHaproxy) return [{ code: 'no-haproxy' }]
  return host.hasOwnHaproxyConfig && !force ? [{ code: 'own-haproxy' }] : []
}

function listClusterProblems(setup: ResolvedInitOptions, host: InitHostFacts): InitProblem[] {
  const { bind, key, name } = setup
  if (bind === '') return [{ code: 'no-ip' }]
  const { peer = '', state, members = [] } = host.cluster ?? {}
  if (state === 'silent' && key === undefined) return [{ code: 'needs-key', peer }]
  if (state === 'needs-key' || state === 'wrong-key') return [{ code: state, peer }]
  const ownName = name ?? host.name
  const other = members.find(member => member.name === ownName && member.ip !== bind)
  if (other === undefined) return []
  const freeName = suggestFreeName(ownName, new Set(members.map(member => member.name)))
  return [{ code: 'name-taken', ...other, freeName }]
}

/**
 * Suggests a free name by counting up: `web-1` becomes `web-2`, or `web-3` if `web-2` is taken, too.
 */
function suggestFreeName(name: string, taken: ReadonlySet<string>): string {
  const [, stem, number] = /^(.*?)-?(\d{1,6})?$/.exec(name) ?? []
  let next = Number(number ?? 1) + 1
  while (taken.has(`${stem}-${next}`)) next++
  return `${stem}-${next}`
}

function listNotes(setup: ResolvedInitOptions, { ips, ports, cluster }: InitHostFacts): Note[] {
  const { bind, gossipPort, key } = setup
  const notes: Note[] = []
  const holder = ports.get(GOSSIP_PORT) ?? ports.get(GOSSIP_PORT + 1)
  if (holder !== undefined) notes.push({ code: 'other-port', gossipPort, ...holder })
  const isChoice = cluster === undefined && bind === ips[0] && ips.length > 1
  if (isChoice) notes.push({ code: 'several-ips', bind, others: ips.slice(1) })
  if (!isPrivate(bind) && !isLoopback(bind))
    notes.push({ code: 'public-ip', bind, gossipPort, peerPort: gossipPort + 1 })
  if (cluster?.state === 'silent') notes.push({ code: 'silent', ...cluster })
  if (cluster?.state === 'open' && key === undefined) notes.push({ code: 'no-key', ...cluster })
  if (setup.balancer && setup.balancerKey === undefined) notes.push({ code: 'no-balancer-key' })
  return notes
}
