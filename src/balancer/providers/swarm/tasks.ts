/** Converts the tasks of a Swarm service into entries. This file does no I/O. */
import { BlockList, isIP } from 'node:net'
import { joinNames, parseHostPort, quoteLine } from '../../../base/tools/index.ts'
import type { Entry } from '../registry.ts'
import type { Node, Task } from './responses.ts'

export interface TaskContext {
  readonly service: string
  /** The port on which the application listens in its container. */
  readonly port: number
  /** The network that the operator chose in `from.swarm.network`, if any. */
  readonly network: string | undefined
  readonly nodes: ReadonlyMap<string, Node>
  /** The IP addresses of the load balancer's network interfaces. */
  readonly ownIps: readonly string[]
}

/**
 * Maps the ID of each serving task to its entry, or to a message that says why the task can't be
 * reached.
 */
export function toEntries(tasks: readonly Task[], context: TaskContext): Map<string, Entry | string> {
  const running = tasks.filter(({ Status }) => Status.State === 'running')
  const filledSlots = new Set(running.filter(shouldBeRunning).flatMap(({ Slot }) => Slot ?? []))
  const entries = new Map<string, Entry | string>()
  for (const task of running) {
    const node = context.nodes.get(task.NodeID)
    const state = deriveEntryState(task, node, filledSlots)
    if (state === undefined) continue
    // Name the entry the way Docker names the container. The task ID is included because a slot can
    // have two tasks during an update.
    const place = task.Slot ?? node?.Description?.Hostname ?? task.NodeID
    const name = `${context.service}.${place}.${task.ID.slice(0, 6)}`
    const address = findTaskAddress(task, node, context)
    if (typeof address !== 'string') entries.set(task.ID, { name, ...address, state })
    else if (state !== 'draining') entries.set(task.ID, `${quoteLine(name)} ${address}`)
  }
  return entries
}

export function shouldBeRunning(task: Task): boolean {
  return task.DesiredState === 'running'
}

/** Returns the state for a task's entry, or undefined if the task is no longer a server. */
function deriveEntryState(task: Task, node: Node | undefined, filledSlots: ReadonlySet<number>) {
  const nodeState = node?.Status.State ?? 'down'
  if (shouldBeRunning(task)) return nodeState === 'ready' ? 'ready' : 'lost'
  if (nodeState !== 'down') return 'draining'
  // Swarm shuts down the tasks of a node that it can't reach. They may still be running, so keep them
  // until they have been replaced.
  const isReplaced = task.Slot !== undefined && filledSlots.has(task.Slot)
  return task.DesiredState === 'shutdown' && !isReplaced ? 'lost' : undefined
}

/**
 * Returns the address at which the load balancer can reach the task, or a message that says why the
 * task is unreachable.
 */
function findTaskAddress(task: Task, node: Node | undefined, context: TaskContext) {
  const { port, network: chosen, ownIps } = context
  const nodeIp = node && chooseNodeIp(node)
  const onNode = (port: number) =>
    nodeIp === undefined ? 'runs on a node without an address' : { host: nodeIp, port }
  // Skip the ingress network, because it is reserved for Swarm's routing mesh.
  const networks = task.NetworksAttachments.filter(({ Network }) => Network.Spec.Ingress !== true).map(
    ({ Network, Addresses: [cidr = ''] }) => ({ name: Network.Spec.Name, ...parseCidr(cidr) }),
  )
  const names = networks.map(({ name }) => name)
  if (names.includes('host')) return onNode(port)
  const listed = joinNames(names.map(name => quoteLine(name) ?? '')) || 'none'
  if (chosen !== undefined) {
    const found = networks.find(({ name }) => name === chosen)
    return found?.ip
      ? { host: found.ip, port }
      : `has no address on ${chosen} (its networks: ${listed})`
  }

  // Swarm lists each published port twice, first for IPv4 and then for IPv6.
  const published = task.Status.PortStatus.Ports.filter(({ Protocol }) => Protocol === 'tcp')
  const hostPort = published.find(({ TargetPort }) => TargetPort === port)
  if (hostPort !== undefined) return onNode(hostPort.PublishedPort)
  // Compare subnets to find a network that both the task and the load balancer are attached to. Skip an
  // overlay network whose subnet contains the Swarm node's own address. It has the same subnet as the
  // nodes' LAN, so a load balancer with an address in that subnet might just be on the LAN.
  const shared = networks.find(({ has }) => ownIps.some(has) && !has(nodeIp ?? ''))
  if (shared !== undefined) return { host: shared.ip, port }
  const others = joinNames([...new Set(published.map(({ TargetPort }) => String(TargetPort)))].sort())
  if (others !== '')
    return `does not publish the pool's port ${port}, only ${others}; set the pool's port to one of the published container ports`
  return `is unreachable: publish port ${port} with mode=host, or put the load balancer on one of its networks (${listed}) and name that network in from.swarm.network`
}

/**
 * Returns a Swarm node's IP address. The manager address is preferred, because `Status.Addr` is only
 * the source address that the leader sees, which for a manager can be 0.0.0.0 or 127.0.0.1.
 */
function chooseNodeIp({ ManagerStatus, Status }: Node): string | undefined {
  return parseHostPort(ManagerStatus?.Addr ?? '', 0)?.host ?? Status.Addr
}

/**
 * Parses an address in CIDR notation, such as `10.0.1.5/24`, into the IP address and a function that
 * tests whether another address is in the same subnet. For invalid input, `ip` is empty.
 */
function parseCidr(cidr: string): { ip: string; has: (other: string) => boolean } {
  const [, ip = '', bits] = /^(.*)\/(\d+)$/.exec(cidr) ?? []
  const family = isIP(ip)
  if (family === 0 || Number(bits) > (family === 4 ? 32 : 128)) return { ip: '', has: () => false }
  const has = (other: string) => {
    if (isIP(other) !== family) return false
    const [subnet, type] = [new BlockList(), family === 4 ? 'ipv4' : 'ipv6'] as const
    subnet.addSubnet(ip, Number(bits), type)
    return subnet.check(other, type)
  }
  return { ip, has }
}
