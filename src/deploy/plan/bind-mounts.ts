/** Refuses bind mounts whose path an application can change. */
import type { Site } from './site.ts'
import type { RuleResults } from './steps.ts'

/**
 * Only a deploy is refused. A rollback or a restore can't change a release's mounts, so it relies on the
 * check for planted symlinks that precedes every start of a container.
 */
export function* checkBindMounts({ members }: Pick<Site, 'members'>): RuleResults {
  for (const { label: host, agent } of members)
    for (const mount of agent.unsafeMounts ?? []) yield { code: 'bind-mount-unsafe', host, ...mount }
}
