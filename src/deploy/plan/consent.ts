/**
 * The one kind of consent. A refusal that the operator can lift has a `token`, or `choices` that each have one. A
 * terminal asks about them, and a script passes them with `--accept` (docs/decisions/0080).
 */
import { saltedHash } from '../../application/index.ts'
import type { Volume } from '../../replicas/applications/schema.ts'
import type { Site } from './site.ts'

export type Consents = Pick<Site, 'intent' | 'history'>
type Subject = Pick<Volume, 'name' | 'host' | 'generation'>

/**
 * Returns the token for an action on a subject. It covers the number of the last complete deploy, so it stays valid when
 * a command is interrupted and repeated, but a token that is left in a script can't accept anything later.
 */
export function tokenFor({ intent, history }: Consents, action: string, ...subject: unknown[]): string {
  const lastDeploy = history.releases[0]?.deploy.number ?? 0
  return saltedHash(intent.application.name, [lastDeploy, action, ...subject]).slice(0, 8)
}

export function isAccepted({ intent }: Pick<Site, 'intent'>, token: string | undefined): boolean {
  return token !== undefined && intent.accepted.includes(token)
}

/** Returns the fields that all consents about a volume have. @param details what else the token must cover */
export function aboutVolume<Code extends string>(
  site: Consents,
  code: Code,
  { name, host, generation }: Subject,
  ...details: unknown[]
) {
  return {
    code,
    volume: name,
    on: host,
    token: tokenFor(site, code, name, host, generation, ...details),
  }
}
