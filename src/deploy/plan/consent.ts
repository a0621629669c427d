/**
 * The single mechanism by which the operator consents to a risky action. A refusal that can be
 * overridden has a `token`, or `choices` that each have a token. In a terminal, Muster asks for
 * confirmation. A script passes the token with `--accept` (docs/decisions/0080).
 */
import { saltedHash } from '../../application/index.ts'
import type { Volume } from '../../replicas/applications/schema.ts'
import type { Site } from './site.ts'

export type ConsentContext = Pick<Site, 'intent' | 'history'>
type Subject = Pick<Volume, 'name' | 'host' | 'generation'>

/**
 * Returns the token that the operator passes to `--accept` to allow one risky action on `subject`. The
 * token is a hash that includes the number of the last completed deploy. It therefore stays valid if a
 * command is interrupted and repeated, but a token left in a script has no effect on later deploys.
 */
export function computeConsentToken(
  { intent, history }: ConsentContext,
  action: string,
  ...subject: unknown[]
): string {
  const lastDeploy = history.releases[0]?.deploy.number ?? 0
  return saltedHash(intent.application.name, [lastDeploy, action, ...subject]).slice(0, 8)
}

export function isConsentGiven({ intent }: Pick<Site, 'intent'>, token: string | undefined): boolean {
  return token !== undefined && intent.accepted.includes(token)
}

/**
 * Returns the fields that every consent request about a volume has, including its token.
 * @param details additional values to include in the token's hash
 */
export function buildVolumeConsent<Code extends string>(
  site: ConsentContext,
  code: Code,
  { name, host, generation }: Subject,
  ...details: unknown[]
) {
  return {
    code,
    volume: name,
    on: host,
    token: computeConsentToken(site, code, name, host, generation, ...details),
  }
}

/**
 * Returns the consent request for continuing without a lost volume. Consent to start with the files
 * that are in the volume's place has its own token, which stops working if those files disappear too.
 * The token for starting empty always works, because the service itself may have created the files
 * before the command was interrupted.
 */
export function buildLossConsent(site: ConsentContext, volume: Subject, hasFiles: boolean) {
  const startEmpty = buildVolumeConsent(site, 'volume-lost', volume)
  return hasFiles && !isConsentGiven(site, startEmpty.token)
    ? buildVolumeConsent(site, 'volume-lost', volume, 'with files')
    : startEmpty
}

/** Returns true if the operator gave either of the tokens from `buildLossConsent`. */
export function isLossAccepted(site: ConsentContext, volume: Subject): boolean {
  return isConsentGiven(site, buildLossConsent(site, volume, true).token)
}
