/** Says why a container with labels gets no requests, and why a balancer refuses a route or a server. */
import {
  type AlertTypes,
  ifKnown,
  OF_POOL,
  quoteLine,
  say,
  sentenceMaker,
  type Sentences,
  shell,
} from '../../base/tools/index.ts'
import { CANNOT_ASK, NO_KEY } from '../../cluster/node/sentences.ts'
import { applicationOf } from '../../cluster/tags/tags.ts'

/**
 * Why a container with labels gets no requests. The container's host determines the reason, except for
 * `container-host-silent` and `container-not-taken`, which the balancer sets.
 */
export type ContainerReason =
  | {
      readonly code: 'container-off' | 'container-created' | 'container-paused' | 'container-no-address'
    }
  | { readonly code: 'container-stopped'; readonly exitStatus?: number | undefined }
  | { readonly code: 'container-starting'; readonly port: number }
  /**
   * The container's health check has not passed. `output` is the last line that the check has printed.
   */
  | {
      readonly code: 'container-unchecked' | 'container-unhealthy' | 'container-check-broken'
      readonly output?: string | undefined
      /** True if the container's port has answered Muster's own probe. */
      readonly isAnswering?: boolean | undefined
    }
  | { readonly code: 'container-port-silent'; readonly port: number; readonly problem: string }
  /**
   * The labels name the wrong port: `port`, which is published on the host. They must name `innerPort`,
   * the port in the container.
   */
  | { readonly code: 'container-port-outer'; readonly port: number; readonly innerPort: number }
  /**
   * Only the balancer on the container's own host can reach the port. `ip` is set if the port is
   * published, but only on that address.
   */
  | { readonly code: 'container-unpublished'; readonly port: number; readonly ip?: string | undefined }
  | { readonly code: 'container-refused'; readonly problems: string }
  /** The labels are on a Swarm service, and not on its containers. */
  | { readonly code: 'container-of-swarm' }
  | { readonly code: 'container-host-silent' | 'container-not-taken' }

/** Why a balancer refuses a route or a server that a member's labels or tags ask for. */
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

/** An alert about container labels: they are wrong, are refused, or cannot be fetched. */
export type RouteAlert =
  | AdmissionRefusal
  /** A container has labels that have no effect, or not the intended effect. */
  | { readonly code: 'container-labels'; readonly container: string; readonly problems: string }
  /** Containers have routes, but other balancers cannot fetch them, because there is no cluster key. */
  | { readonly code: 'routes-without-key' }
  /** A host has containers with labels, but this balancer's settings give labels no effect. */
  | { readonly code: 'labels-unused'; readonly host: string }
  /** This balancer cannot read the list of containers that a host has sent. */
  | { readonly code: 'containers-untold'; readonly host: string }
  /** This agent cannot get the list of containers from its container engine. */
  | { readonly code: 'containers-unseen'; readonly problem: string }
  /** Containers in a pool with `balance: leastconn` have different weights. */
  | { readonly code: 'weights-need-load'; readonly pool: string }

/** The text for each `ContainerReason`. In a message, it follows the container's name. */
export const CONTAINER_SENTENCES: Sentences<ContainerReason> = {
  'container-off': 'its label traefik.enable switches it off',
  'container-created': 'it has not been started',
  'container-paused': 'it is paused until docker unpause',
  'container-stopped': ({ exitStatus }) => say`it has ended${ifKnown` with status ${exitStatus}`}`,
  'container-no-address': 'it has no address. Connect it to a network',
  'container-starting': ({ port }) => say`it is starting, and port ${port} does not answer yet`,
  'container-unchecked': ({ output }) =>
    say`it is starting, and its health check has not passed yet${quoted(output)}`,
  'container-unhealthy': ({ output }) => say`its health check fails${quoted(output)}`,
  'container-check-broken': ({ output, isAnswering }) =>
    say`${isAnswering === true ? 'the application has answered, but ' : ''}its health check cannot run${quoted(output)}. Correct the check, or remove it`,
  'container-port-silent': ({ port, problem }) =>
    say`port ${port} does not answer: ${problem}. The labels must name the port on which the application listens, and it must listen on 0.0.0.0`,
  'container-port-outer': ({ port, innerPort }) =>
    say`${port} is the published port, but labels name the port in the container. Write ${innerPort}`,
  'container-unpublished': ({ port, ip }) =>
    say`port ${port} is ${ip === undefined ? 'not published' : say`published on ${ip} only`}, so balancers of other hosts cannot reach it. Publish it with ${shell`-p ${port}`}`,
  'container-refused': ({ problems }) => say`${problems}`,
  'container-of-swarm':
    'the labels are on the service of Swarm. Use container labels, or take its tasks into a pool with `from: { swarm: … }`',
  'container-host-silent': 'the agent of its host does not answer',
  'container-not-taken': 'it is ready, but this balancer has not taken it in yet',
}

const refusedName = (refusal: AdmissionRefusal) => ('route' in refusal ? refusal.route : refusal.server)

const REFUSAL = {
  code: 'refused',
  topic: 'container',
  severity: 'warning',
  subject: refusedName,
  summary: (refusal: AdmissionRefusal) => say`The balancer refuses ${refusedName(refusal)}`,
} as const

const LABELS = { code: 'container-labels', severity: 'info' } as const

export const ROUTE_ALERTS: AlertTypes<RouteAlert> = {
  'container-labels': {
    ...LABELS,
    topic: 'container',
    subject: ({ container }) => container,
    summary: ({ container }) => say`Container ${container} has labels without an effect`,
    description: ({ container, problems }) => say`container ${container}: ${problems}`,
    next: 'See docs/reference/labels.md',
  },
  'host-not-listed': {
    ...REFUSAL,
    description: ({ container, member, route }) =>
      say`container ${container} on ${member} gets no requests for ${route}, because labels may not take this name`,
    next: ({ host }) =>
      say`To allow it, add ${quoteLine(host)} to balancer.labels.hosts in muster.yaml of the balancer`,
  },
  'host-closed': {
    ...REFUSAL,
    description: ({ container, member, route }) =>
      say`container ${container} on ${member} gets no requests for ${route}, because the balancer's muster.yaml uses this name itself`,
    next: ({ host }) =>
      say`To give it to labels, add ${quoteLine(host)} to balancer.labels.hosts there`,
  },
  'route-taken': {
    ...REFUSAL,
    description: ({ container, member, route, first, firstMember }) =>
      say`container ${container} on ${member} gets no requests for ${route}, because container ${first} on ${firstMember} has claimed the name first`,
    next: 'Remove one of the two. Replicas need the same rules, and another path of the name needs the same host',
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
      say`${ifKnown`container ${container}` || say`the container at ${address}`} on ${member} gets no requests, because pool ${pool} is closed to labels`,
    next: ({ pool }) =>
      say`To open it, add ${quoteLine(pool)} to balancer.labels.pools in muster.yaml of the balancer`,
  },
  'pool-without-cluster': {
    ...REFUSAL,
    description: ({ server, pool }) =>
      say`${server} is not taken into pool ${pool}, because the pool is closed to members. If it was in traffic, it stays until a listed server takes over`,
    next: ({ pool }) =>
      say`To open the pool, add cluster: true to balancer.pools.${pool}.from in muster.yaml of the balancer`,
  },
  'member-is-listed': {
    ...REFUSAL,
    description: ({ server, pool, address }) =>
      say`pool ${pool} has ${address} from a list, and is closed to members. So ${server} cannot drain before a restart, and its open requests may be cut`,
    next: ({ pool }) => say`Add cluster: true to balancer.pools.${pool}.from`,
  },
  'server-is-frontend': {
    ...REFUSAL,
    description: ({ server, pool, address }) =>
      say`${server} gets no requests for pool ${pool}, because ${address} is the balancer's own address`,
    next: 'Give the application another port',
  },
  'server-not-allowed': {
    ...REFUSAL,
    description: ({ server, pool }) =>
      say`${server} gets no requests, because pool ${pool} does not allow its address`,
    next: ({ pool, ip }) =>
      applicationOf(say`${pool}`)
        ? say`Deploy ${applicationOf(say`${pool}`)} again, with that host in its file. For a pool of your own, add ${quoteLine(ip)} to its allow_servers`
        : say`If it may serve the pool, add ${quoteLine(ip)} to balancer.pools.${pool}.allow_servers in muster.yaml of the balancer`,
  },
  'member-unconfirmed': {
    ...REFUSAL,
    description: ({ member }) =>
      say`${member} gets no requests yet, because it has not answered a ping of this balancer`,
    next: ({ address }) =>
      say`Open ${address} for TCP from the balancers. If no agent runs there, somebody has replayed its packets`,
  },
  'routes-without-key': {
    ...NO_KEY,
    severity: 'info',
    description:
      'host names in labels of containers count only for the balancer of their own host, because agents ask each other only with a cluster key',
  },
  'containers-untold': {
    ...CANNOT_ASK,
    topic: 'container',
    severity: 'info',
    subject: ({ host }) => host,
    description: ({ host }) =>
      say`${host} has sent an invalid list of its containers with labels, so this balancer uses those that it knows`,
    next: 'Give both hosts the same version of Muster',
  },
  'labels-unused': {
    ...LABELS,
    topic: 'container',
    subject: ({ host }) => host,
    summary: ({ host }) => say`The labels of containers on ${host} are not used`,
    description: ({ host }) =>
      say`${host} has containers with labels, and this balancer sends them no requests`,
    next: 'To allow that, list their host names in balancer.labels.hosts, or their pools in balancer.labels.pools',
  },
  'containers-unseen': {
    topic: 'container',
    severity: 'warning',
    summary: ({ node }) => say`${node} cannot see its containers`,
    description: ({ problem }) =>
      say`this agent cannot see which containers run now, and uses those that it knows: ${problem}`,
    next: ['Check the engine', 'docker info'],
  },
  'weights-need-load': {
    ...OF_POOL,
    ...LABELS,
    summary: ({ pool }) => say`The weights in pool ${pool} seldom count`,
    description: ({ pool }) =>
      say`containers in pool ${pool} have different weights, but these count only while requests overlap`,
    next: ({ pool }) => say`Write balancer.pools.${pool}.balance: roundrobin`,
  },
}

export const routeSentence = sentenceMaker<RouteAlert>({ code: { ...ROUTE_ALERTS } })

function quoted(output: string | undefined): string {
  return output ? ifKnown`: ${quoteLine(output)}` : ''
}
