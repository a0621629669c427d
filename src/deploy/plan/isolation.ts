/** Tells an application what it loses when it is first deployed with isolation. */
import { isContainer } from '../../replicas/applications/index.ts'
import { computeConsentToken, isConsentGiven } from './consent.ts'
import type { Site } from './site.ts'
import type { RuleResults } from './steps.ts'

export function* checkIsolationBegins(
  site: Pick<Site, 'intent' | 'application' | 'members' | 'history'>,
): RuleResults {
  const { application, members, history } = site
  if (history.running === undefined || history.running.origin.isIsolated) return
  const summaries = members.flatMap(({ agent }) => agent.applications)
  const names = [
    ...summaries.map(({ name }) => name),
    ...members.flatMap(({ agent }) => agent.members.flatMap(({ applications = [] }) => applications)),
  ]
  const neighbors = [...new Set(names)]
    .filter(name => name !== application.name)
    .sort()
    .map(name => ({
      name,
      services: (summaries.find(summary => summary.name === name)?.offered ?? []).flatMap(
        ({ service, sharedWith }) => (sharedWith.includes(application.name) ? [] : service),
      ),
    }))
  const { services } = application
  const losses = {
    losesMetadata:
      services.some(isContainer) &&
      !services.some(service => isContainer(service) && service.settings.cloud_metadata),
    losesDirectories: !services.every(isContainer),
  }
  const token = computeConsentToken(
    site,
    'neighbours-close',
    neighbors.map(({ name }) => name),
  )
  if (neighbors.length > 0 && !isConsentGiven(site, token))
    yield { code: 'neighbours-close', neighbors, ...losses, token }
  else yield { code: 'isolation-begins', neighbors, ...losses }
}
