/** Diagnoses of containers with labels, and of their host names. */
import {
  type ContainerReason,
  ifKnown,
  MISSING,
  quoteLine,
  say,
  toSentence,
} from '../../../messages/index.ts'
import { type Case, poolText } from '../cases.ts'
import { type Diagnosis, has, type Headline, is, shell, warningSentence } from './diagnosis.ts'

/** The words for each reason. With `isWrong`, somebody must repair the container, even if a replica serves. */
const REASONS: Record<ContainerReason['code'], { headline: Headline; isWrong?: true }> = {
  'container-off': { headline: is('switched off') },
  'container-created': { headline: is('not started') },
  'container-stopped': { headline: is('stopped') },
  'container-paused': { headline: is('paused') },
  'container-starting': { headline: is('starting') },
  'container-unchecked': { headline: is('starting') },
  'container-not-taken': { headline: is('starting') },
  'container-host-silent': { headline: is('on a silent host') },
  'container-unpublished': { headline: has('no published port') },
  'container-refused': { headline: has('unusable labels') },
  'container-of-swarm': { headline: has('unusable labels') },
  'container-no-address': { headline: has('no address'), isWrong: true },
  'container-unhealthy': { headline: is('unhealthy'), isWrong: true },
  'container-check-broken': { headline: has('a broken health check'), isWrong: true },
  'container-port-silent': { headline: has('a silent port'), isWrong: true },
  'container-port-outer': { headline: has('the wrong port'), isWrong: true },
}

export const CONTAINER_DIAGNOSES = {
  'container-out': {
    severity: about => {
      if (about.site?.reason?.code === 'container-off') return 'ok'
      return rowOf(about)?.isWrong || about.site?.isBlocked ? 'wrong' : 'wished'
    },
    isNotice: true,
    sentence: about =>
      say`${containerText(about)} gets no requests${ifKnown` for ${wantedText(about)}`}: ${about.site?.reason && toSentence(about.site.reason)}${closedText(about)}`,
    effect: ({ site }) => (site?.isBlocked ? 'no-site' : undefined),
    headline: about => rowOf(about)?.headline ?? has('a problem'),
    advice: ({ site }) =>
      site?.pool === undefined
        ? undefined
        : [
            say`Read its log, on ${site.container.host}.`,
            shell`docker logs --tail 50 ${site.container.name}`,
          ],
  },
  'admission-refused': {
    severity: 'wrong',
    sentence: about => (about.site?.reason ? toSentence(about.site.reason) : warningSentence(about)),
    effect: ({ site }) => (site?.reason?.code === 'host-not-listed' ? 'no-site' : undefined),
    headline: is('refused by the balancer'),
  },
  'container-unknown': {
    severity: 'wrong',
    sentence: about =>
      say`${containerText(about)} gets no requests for ${wantedText(about)}, because ${about.facts.pools[0]?.balancer} has not taken its labels. muster doctor there says why`,
    headline: is('refused by the balancer'),
  },
  'container-ready': {
    severity: 'ok',
    sentence: about =>
      say`${containerText(about)} is ready for ${wantedText(about)}. muster why on a balancer says whether it gets requests`,
  },
  'container-notes': {
    severity: 'wished',
    sentence: about => say`${containerText(about)}: ${about.site?.container.notes.join('; ')}`,
  },
  'container-labels': { severity: 'wished', isNotice: true, sentence: warningSentence },
  'no-site': {
    severity: 'wished',
    sentence: ({ name }) =>
      say`no container takes the requests for ${name} that fit no other route, so they get a 503`,
  },
} satisfies Record<string, Diagnosis>

/** True for a container that is on its way into traffic. */
export function isStartingContainer({ site }: Case): boolean {
  return ['container-starting', 'container-unchecked', 'container-not-taken'].includes(
    site?.reason?.code ?? '',
  )
}

function rowOf({ site }: Case) {
  return Object.entries(REASONS).find(([code]) => code === site?.reason?.code)?.[1]
}

function containerText({ site }: Case): string {
  const kind = site?.reason?.code === 'container-of-swarm' ? 'service' : 'container'
  return site === undefined ? MISSING : say`${kind} ${site.container.name} on ${site.container.host}`
}

function closedText({ site }: Case): string {
  return ifKnown`. Also add ${site?.unlistedHost && quoteLine(site.unlistedHost)} to balancer.labels.hosts: until then, this balancer treats it like any unknown name`
}

function wantedText({ site, facts }: Case) {
  return site?.routes.length ? site.routes : poolText(facts, site?.pool)
}
