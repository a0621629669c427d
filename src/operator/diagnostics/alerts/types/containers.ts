/** Diagnoses of containers with labels, and of their host names. */
import { has, ifKnown, is, quoteLine, say, shell, type Title } from '../../../../base/tools/index.ts'
import type { ContainerReason } from '../../../../balancer/routes/sentences.ts'
import { type Case, type CaseWith, poolText } from '../cases.ts'
import { toSentence } from '../to-sentence.ts'
import { typesOf } from './parts.ts'

type ContainerCase = CaseWith<'labeled'>

/**
 * The alert title for each reason why a container gets no requests. `isWrong` makes the alert an error
 * even if another replica serves, because somebody must repair the container.
 */
const REASONS: Record<ContainerReason['code'], { title: Title; isWrong?: true }> = {
  'container-off': { title: is('switched off') },
  'container-created': { title: is('not started') },
  'container-stopped': { title: is('stopped') },
  'container-paused': { title: is('paused') },
  'container-starting': { title: is('starting') },
  'container-unchecked': { title: is('starting') },
  'container-not-taken': { title: is('starting') },
  'container-host-silent': { title: is('on a silent host') },
  'container-unpublished': { title: has('no published port') },
  'container-refused': { title: has('unusable labels') },
  'container-of-swarm': { title: has('unusable labels') },
  'container-no-address': { title: has('no address'), isWrong: true },
  'container-unhealthy': { title: is('unhealthy'), isWrong: true },
  'container-check-broken': { title: has('a broken health check'), isWrong: true },
  'container-port-silent': { title: has('a silent port'), isWrong: true },
  'container-port-outer': { title: has('the wrong port'), isWrong: true },
}

export const CONTAINER_ALERTS = typesOf<ContainerCase>('container')({
  'container-out': {
    level: about => {
      if (about.labeled.reason?.code === 'container-off') return 'ok'
      return rowOf(about)?.isWrong || about.labeled.isBlocked ? 'error' : 'notice'
    },
    sentence: about =>
      say`${containerText(about)} gets no requests${ifKnown` for ${wantedText(about)}`}: ${about.labeled.reason && toSentence(about.labeled.reason)}${closedText(about)}`,
    impact: ({ labeled }) => (labeled.isBlocked ? 'no-site' : undefined),
    title: about => rowOf(about)?.title ?? has('a problem'),
    advice: ({ labeled }) =>
      labeled.pool === undefined
        ? undefined
        : [
            say`Read its log, on ${labeled.container.host}.`,
            shell`docker logs --tail 50 ${labeled.container.name}`,
          ],
  },
  'admission-refused': {
    level: 'error',
    sentence: ({ labeled }) => say`${labeled.reason && toSentence(labeled.reason)}`,
    impact: ({ labeled }) => (labeled.reason?.code === 'host-not-listed' ? 'no-site' : undefined),
    title: is('refused by the balancer'),
  },
  'container-unknown': {
    level: 'error',
    sentence: about =>
      say`${containerText(about)} gets no requests for ${wantedText(about)}, because ${about.facts.pools[0]?.balancer} has not accepted its route labels. \`muster doctor\` there says why`,
    title: is('refused by the balancer'),
  },
  'container-ready': {
    level: 'ok',
    sentence: about =>
      say`${containerText(about)} is ready for ${wantedText(about)}. \`muster why\` on a balancer says whether it gets requests`,
  },
  'container-notes': {
    level: 'intended',
    sentence: about => say`${containerText(about)}: ${about.labeled.container.notes.join('; ')}`,
  },
})

/** True for a container that is on its way into traffic. */
export function isStartingContainer({ labeled }: Case): boolean {
  return ['container-starting', 'container-unchecked', 'container-not-taken'].includes(
    labeled?.reason?.code ?? '',
  )
}

function rowOf({ labeled }: ContainerCase) {
  return Object.entries(REASONS).find(([code]) => code === labeled.reason?.code)?.[1]
}

function containerText({ labeled }: ContainerCase): string {
  const kind = labeled.reason?.code === 'container-of-swarm' ? 'service' : 'container'
  return say`${kind} ${labeled.container.name} on ${labeled.container.host}`
}

function closedText({ labeled }: ContainerCase): string {
  return ifKnown`. Also add ${labeled.unlistedHost && quoteLine(labeled.unlistedHost)} to balancer.labels.hosts: until then, this balancer treats it like any unknown name`
}

function wantedText({ labeled, facts }: ContainerCase) {
  return labeled.routes.length ? labeled.routes : poolText(facts, labeled.pool)
}
