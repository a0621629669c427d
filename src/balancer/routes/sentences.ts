/**
 * Messages that explain why a labeled container gets no requests, and why a load balancer refuses a
 * route or a server.
 */
import {
  type AlertTypes,
  ifKnown,
  POOL_ALERT,
  quoteLine,
  say,
  createSentenceFormatter,
  type Sentences,
  shell,
} from '../../base/tools/index.ts'
import { CANNOT_ASK, NO_KEY } from '../../cluster/node/sentences.ts'
import { getApplicationPrefix } from '../../cluster/tags/tags.ts'

/**
 * Why a labeled container gets no requests. The container's host determines the reason, except for
 * `container-host-silent` and `container-not-taken`, which the load balancer sets.
 */
export type ContainerReason =
  | {
      readonly code: 'container-off' | 'container-created' | 'container-paused' | 'container-no-address'
    }
  | { readonly code: 'container-stopped'; readonly exitStatus?: number | undefined }
  | { readonly code: 'container-starting'; readonly port: number }
  /** The container's health check has not passed. `output` is the last line that the check printed. */
  | {
      readonly code: 'container-unchecked' | 'container-unhealthy' | 'container-check-broken'
      readonly output?: string | undefined
      /** True if the container's port responded to Muster's own probe. */
      readonly isAnswering?: boolean | undefined
    }
  | { readonly code: 'container-port-silent'; readonly port: number; readonly problem: string }
  /**
   * The labels specify `port`, which is the port published on the host. They should specify
   * `innerPort`, the port inside the container.
   */
  | { readonly code: 'container-port-outer'; readonly port: number; readonly innerPort: number }
  /**
   * Only the load balancer on the container's own host can reach the port. If `ip` is set, the port is
   * published, but only on that address.
   */
  | { readonly code: 'container-unpublished'; readonly port: number; readonly ip?: string | undefined }
  | { readonly code: 'container-refused'; readonly problems: string }
  /** The labels are on a Swarm service, and not on its containers. */
  | { readonly code: 'container-of-swarm' }
  | { readonly code: 'container-host-silent' | 'container-not-taken' }

/**
 * Why a load balancer refuses a route or a server that a member requests through its labels or tags.
 */
export type AdmissionRefusal = { readonly member: string } & (
  | ({ readonly container: string; readonly route: string; readonly pool?: string | undefined } & (
      | { readonly code: 'host-not-listed' | 'host-closed'; readonly host: string }
      | { readonly code: 'route-taken'; readonly first: string; readonly firstMember: string }
      | { readonly code: 'route-refused'; readonly problem: string }
    ))
  | {
      readonly code: 'pool-closed' | 'pool-without-cluster' | 'member-is-listed' | 'server-is-frontend'
      readonly server: string
      readonly address: string
      readonly pool: string
      readonly container?: string
    }
  | {
      readonly code: 'server-not-allowed'
      readonly server: string
      readonly ip: string
      /** Undefined if the member has no ready server. */
      readonly address?: string
      readonly pool: string
    }
  | { readonly code: 'member-unconfirmed'; readonly server: string; readonly address: string }
)

/** An alert about container labels that are invalid, were refused, or cannot be fetched. */
export type RouteAlert =
  | AdmissionRefusal
  /** A container has labels that have no effect, or not the intended effect. */
  | { readonly code: 'container-labels'; readonly container: string; readonly problems: string }
  /**
   * Containers define routes, but other load balancers cannot fetch those routes because no cluster key
   * is set.
   */
  | { readonly code: 'routes-without-key' }
  /** A host has labeled containers, but this load balancer isn't configured to use labels. */
  | { readonly code: 'labels-unused'; readonly host: string }
  /** This load balancer cannot parse the list of containers that a host sent. */
  | { readonly code: 'containers-untold'; readonly host: string }
  /** This agent cannot get the list of containers from Docker. */
  | { readonly code: 'containers-unseen'; readonly problem: string }
  /** Containers in a pool with `balance: leastconn` have different weights. */
  | { readonly code: 'weights-need-load'; readonly pool: string }

/** The text for each `ContainerReason`. In a message, it follows the container's name. */
export const CONTAINER_SENTENCES: Sentences<ContainerReason> = {
  'container-off': 'its traefik.enable label disables it',
  'container-created': 'it has not been started',
  'container-paused': 'it is paused; docker unpause resumes it',
  'container-stopped': ({ exitStatus }) => say`it exited${ifKnown` with status ${exitStatus}`}`,
  'container-no-address': 'it has no address. Connect it to a network',
  'container-starting': ({ port }) => say`it is starting, and port ${port} is not responding yet`,
  'container-unchecked': ({ output }) =>
    say`it is starting, and its health check has not passed yet${formatOutputSuffix(output)}`,
  'container-unhealthy': ({ output }) => say`its health check is failing${formatOutputSuffix(output)}`,
  'container-check-broken': ({ output, isAnswering }) =>
    say`${isAnswering === true ? 'the application answers, but ' : ''}its health check cannot run${formatOutputSuffix(output)}. Correct the check, or remove it`,
  'container-port-silent': ({ port, problem }) =>
    say`port ${port} is not responding: ${problem}. The labels must name the port on which the application listens, and the application must listen on 0.0.0.0`,
  'container-port-outer': ({ port, innerPort }) =>
    say`${port} is the published port, but labels must specify the port inside the container. Use ${innerPort}`,
  'container-unpublished': ({ port, ip }) =>
    say`port ${port} is ${ip === undefined ? 'not published' : say`published on ${ip} only`}, so load balancers on other hosts cannot reach it. Publish it with ${shell`-p ${port}`}`,
  'container-refused': ({ problems }) => say`${problems}`,
  'container-of-swarm':
    'the labels are on the Swarm service, not on its containers. Use container labels, or add its tasks to a pool with `from: { swarm: … }`',
  'container-host-silent': 'the agent on its host is not responding',
  'container-not-taken': 'it is ready, but this load balancer has not added it yet',
}

const getRefusedRouteOrServer = (refusal: AdmissionRefusal) =>
  'route' in refusal ? refusal.route : refusal.server

const REFUSAL = {
  code: 'refused',
  topic: 'container',
  severity: 'warning',
  subject: getRefusedRouteOrServer,
  summary: (refusal: AdmissionRefusal) =>
    say`The load balancer refuses ${getRefusedRouteOrServer(refusal)}`,
} as const

const LABELS = { code: 'container-labels', severity: 'info' } as const

export const ROUTE_ALERTS: AlertTypes<RouteAlert> = {
  'container-labels': {
    ...LABELS,
    topic: 'container',
    subject: ({ container }) => container,
    summary: ({ container }) => say`Container ${container} has labels that have no effect`,
    description: ({ container, problems }) => say`container ${container}: ${problems}`,
    next: 'See docs/reference/labels.md',
  },
  'host-not-listed': {
    ...REFUSAL,
    description: ({ container, member, route }) =>
      say`container ${container} on ${member} gets no requests for ${route}, because labels are not allowed to claim this domain`,
    next: ({ host }) =>
      say`To allow it, add ${quoteLine(host)} to balancer.labels.hosts in the agent's configuration on the load balancer`,
  },
  'host-closed': {
    ...REFUSAL,
    description: ({ container, member, route }) =>
      say`container ${container} on ${member} gets no requests for ${route}, because the load balancer's own configuration already uses this domain`,
    next: ({ host }) =>
      say`To let labels claim the domain, add ${quoteLine(host)} to balancer.labels.hosts in the agent's configuration on the load balancer`,
  },
  'route-taken': {
    ...REFUSAL,
    description: ({ container, member, route, first, firstMember }) =>
      say`container ${container} on ${member} gets no requests for ${route}, because container ${first} on ${firstMember} claimed the domain first`,
    next: 'Remove one of the two containers. Replicas must have identical rules, and containers that serve different paths of one domain must run on the same host',
  },
  'route-refused': {
    ...REFUSAL,
    description: ({ container, member, route, problem }) =>
      say`container ${container} on ${member} gets no requests for ${route}: ${problem}`,
    next: 'Correct its labels',
  },
  'pool-closed': {
    ...REFUSAL,
    description: ({ container, address, member, pool }) =>
      say`${ifKnown`container ${container}` || say`the container at ${address}`} on ${member} gets no requests, because pool ${pool} does not accept containers through labels`,
    next: ({ pool }) =>
      say`To allow it, add ${quoteLine(pool)} to balancer.labels.pools in the agent's configuration on the load balancer`,
  },
  'pool-without-cluster': {
    ...REFUSAL,
    description: ({ server, pool }) =>
      say`${server} was not added to pool ${pool}, because the pool does not accept cluster members. If the server was already in rotation, it stays there until a server from the pool's list takes over`,
    next: ({ pool }) =>
      say`To accept members, add cluster: true to balancer.pools.${pool}.from in the agent's configuration on the load balancer`,
  },
  'member-is-listed': {
    ...REFUSAL,
    description: ({ server, pool, address }) =>
      say`pool ${pool} gets ${address} from a server list and does not accept cluster members, so ${server} cannot drain before a restart, and its open requests may be interrupted`,
    next: ({ pool }) => say`Add cluster: true to balancer.pools.${pool}.from`,
  },
  'server-is-frontend': {
    ...REFUSAL,
    description: ({ server, pool, address }) =>
      say`${server} gets no requests for pool ${pool}, because ${address} is the load balancer's own address`,
    next: 'Give the application another port',
  },
  'server-not-allowed': {
    ...REFUSAL,
    description: ({ server, pool }) =>
      say`${server} gets no requests, because pool ${pool} does not allow its address`,
    next: ({ pool, ip }) =>
      getApplicationPrefix(say`${pool}`)
        ? say`Add this server's host to the muster.yaml of ${getApplicationPrefix(say`${pool}`)}, then deploy again. If you configured the pool yourself, add ${quoteLine(ip)} to the pool's allow_servers`
        : say`If this server belongs in the pool, add ${quoteLine(ip)} to balancer.pools.${pool}.allow_servers in the agent's configuration on the load balancer`,
  },
  'member-unconfirmed': {
    ...REFUSAL,
    description: ({ member }) =>
      say`${member} gets no requests yet, because it has not answered a ping from this load balancer`,
    next: ({ address }) =>
      say`Allow TCP connections from the load balancers to ${address}. If no agent is running at that address, someone has replayed old gossip packets from that member`,
  },
  'routes-without-key': {
    ...NO_KEY,
    severity: 'info',
    description:
      'without a cluster key, agents cannot query each other, so this load balancer can discover domains only from the labels of containers on its own host',
  },
  'containers-untold': {
    ...CANNOT_ASK,
    topic: 'container',
    severity: 'info',
    subject: ({ host }) => host,
    description: ({ host }) =>
      say`${host} sent an invalid list of its labeled containers, so this load balancer keeps using the previous list`,
    next: 'Install the same version of Muster on both hosts',
  },
  'labels-unused': {
    ...LABELS,
    topic: 'container',
    subject: ({ host }) => host,
    summary: ({ host }) => say`The container labels on ${host} are not used`,
    description: ({ host }) =>
      say`${host} has containers with labels, but this load balancer sends them no requests`,
    next: 'To route requests to them, list their domains in balancer.labels.hosts, or their pools in balancer.labels.pools',
  },
  'containers-unseen': {
    topic: 'container',
    severity: 'warning',
    summary: ({ node }) => say`${node} cannot list its containers`,
    description: ({ problem }) =>
      say`this agent cannot determine which containers are running, so it keeps using the last known list: ${problem}`,
    next: ['Check Docker', 'docker info'],
  },
  'weights-need-load': {
    ...POOL_ALERT,
    ...LABELS,
    summary: ({ pool }) => say`The weights in pool ${pool} have little effect`,
    description: ({ pool }) =>
      say`containers in pool ${pool} have different weights, but weights only take effect when several requests are in progress at once`,
    next: ({ pool }) => say`Set balancer.pools.${pool}.balance: roundrobin`,
  },
}

export const routeSentence = createSentenceFormatter<RouteAlert>({ code: { ...ROUTE_ALERTS } })

function formatOutputSuffix(output: string | undefined): string {
  return output ? ifKnown`: ${quoteLine(output)}` : ''
}
