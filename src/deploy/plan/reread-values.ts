/** Stops a deploy that would change a value only because this version reads its file differently. */
import { collectStrings } from '../../application/index.ts'
import { computeConsentToken, isConsentGiven } from './consent.ts'
import type { DeployIntent } from './facts.ts'
import type { Site } from './site.ts'
import type { RuleResults } from './steps.ts'

export function* checkRereadValues(
  site: Pick<Site, 'intent' | 'members' | 'history'>,
  { reread = [] }: DeployIntent,
): RuleResults {
  const inUse = new Set(
    site.members.flatMap(({ agent: { releases, running, backups } }) => {
      // After a removal, only the databases of an earlier release still have their passwords.
      const last = releases.find(release => release?.origin)
      const services = [last, running].flatMap(each => Object.values(each?.settings.services ?? {}))
      const environments = services.map(({ env }) => env)
      return collectStrings([last?.origin?.secrets, environments, backups.settings?.offsite])
    }),
  )
  const changed = reread.filter(({ former }) => inUse.has(former))
  const names = [...new Set(changed.map(({ name }) => name))].sort()
  const token = computeConsentToken(site, 'values-reread', names)
  if (names.length > 0 && !isConsentGiven(site, token)) yield { code: 'values-reread', names, token }
}
