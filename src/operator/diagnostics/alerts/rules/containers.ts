/** Alerts about containers that have routing labels. */
import {
  type AlertType,
  type AlertTypes,
  ifKnown,
  quoteLine,
  say,
  shell,
  renderAlertTexts,
} from '../../../../base/tools/index.ts'
import { type ContainerReason, ROUTE_ALERTS } from '../../../../balancer/routes/sentences.ts'
import { type CaseWith, poolText } from '../cases.ts'
import { toSentence } from '../to-sentence.ts'
import { subjectName, serverText } from './message-fragments.ts'

type ContainerCase = CaseWith<'labeled'>

export type ContainerAlert = ContainerCase & {
  readonly code: 'container-out' | 'admission-refused' | 'container-unknown'
}

/**
 * The reasons that mean that a container needs to be repaired, even if another replica is serving its
 * requests.
 */
const NEEDS_REPAIR_CODES: readonly string[] = [
  'container-no-address',
  'container-unhealthy',
  'container-check-broken',
  'container-port-silent',
  'container-port-outer',
] satisfies ContainerReason['code'][]

const REFUSED = {
  code: 'refused',
  topic: 'container',
  severity: 'warning',
  subject: subjectName,
  summary: (about: ContainerCase) => say`The load balancer refuses ${serverText(about)}`,
} as const

export const CONTAINER_ALERTS: AlertTypes<ContainerAlert> = {
  'container-out': {
    topic: 'container',
    severity: ({ labeled }) =>
      NEEDS_REPAIR_CODES.includes(labeled.reason?.code ?? '') || labeled.isBlocked ? 'warning' : 'info',
    subject: subjectName,
    summary: about => say`Container ${serverText(about)} gets no requests`,
    description: describeContainerState,
    next: ({ labeled: { pool, container, unlistedHost } }) => {
      if (unlistedHost !== undefined)
        return say`Also add ${quoteLine(unlistedHost)} to balancer.labels.hosts. Until then, this load balancer treats that domain like any unknown domain`
      if (pool === undefined) return 'See docs/reference/labels.md'
      return [
        say`To read its log, run this on ${container.host}`,
        shell`docker logs --tail 50 ${container.name}`,
      ]
    },
  },
  'admission-refused': {
    ...REFUSED,
    description: about => describeRefusal(about).description,
    next: about => describeRefusal(about).next.advice,
  },
  'container-unknown': {
    ...REFUSED,
    description: about =>
      say`${containerText(about)} gets no requests for ${requestedRoutesText(about)}, because ${about.facts.pools[0]?.balancer} has not accepted its route labels`,
    next: ['To see why, run this on that load balancer', 'muster doctor'],
  },
}

export function evaluateContainerRule(about: ContainerCase): ContainerAlert | undefined {
  const { labeled, facts } = about
  const { reason, pool } = labeled
  if (reason?.code === 'container-off') return undefined
  if (reason !== undefined)
    return { ...about, code: 'member' in reason ? 'admission-refused' : 'container-out' }
  const isUnknown = pool !== undefined && !facts.pools.some(({ name }) => name === pool)
  const hasAskedBalancers = facts.balancer === undefined && facts.pools.length > 0
  return isUnknown && hasAskedBalancers ? { ...about, code: 'container-unknown' } : undefined
}

/** Describes the container's state: either that it is ready, or why it gets no requests. */
export function describeContainerState(about: ContainerCase): string {
  const { reason } = about.labeled
  return reason === undefined
    ? say`${containerText(about)} is ready for ${requestedRoutesText(about)}. To see whether it gets requests, run \`muster why\` on a load balancer`
    : say`${containerText(about)} gets no requests${ifKnown` for ${requestedRoutesText(about)}`}: ${toSentence(reason)}`
}

function describeRefusal({ labeled: { reason } }: ContainerCase) {
  return renderAlertTexts(
    ROUTE_ALERTS[reason?.code as keyof typeof ROUTE_ALERTS] as AlertType<unknown>,
    reason,
  )
}

export function containerText({ labeled }: ContainerCase): string {
  const kind = labeled.reason?.code === 'container-of-swarm' ? 'service' : 'container'
  return say`${kind} ${labeled.container.name} on ${labeled.container.host}`
}

function requestedRoutesText({ labeled, facts }: ContainerCase) {
  return labeled.routes.length ? labeled.routes : poolText(facts, labeled.pool)
}
