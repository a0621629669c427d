/** The rules about the code and secrets that a deploy sends. */
import { posix } from 'node:path'
import { hostOf } from '../../base/tools/index.ts'
import { flattenSettings, listProgramsInSettings } from '../../config/index.ts'
import { FileSchema } from '../../config/schema.ts'
import {
  type DeclaredService,
  applicationPaths,
  type Sections,
} from '../../replicas/applications/schema.ts'
import { isRunningBalancer } from './balancers.ts'
import type { DeployIntent, Member } from './facts.ts'
import type { Site } from './site.ts'
import type { RuleResults } from './steps.ts'
import { findActiveDeploy } from './switch.ts'
import { listNonWildcardDomains } from './targets.ts'

/**
 * Checks the source files, hooks and environment variables. These checks work even if no host is
 * reachable.
 */
export function* checkSource(
  { application, members }: Pick<Site, 'application' | 'members'>,
  { source, unset }: DeployIntent,
): RuleResults {
  if (source.uncommitted.length > 0) yield { code: 'uncommitted', paths: source.uncommitted }
  if (source.lfsPointers.length > 0) yield { code: 'lfs-pointers', paths: source.lfsPointers }
  for (const { setting, path, isExecutable, readsAction } of source.hooks) {
    if (!isExecutable) yield { code: 'hook-not-executable', setting, path }
    // The failover hook is also called for checks and on standby load balancers, and only
    // `MUSTER_ACTION` tells it what to do. A hook that never reads that variable would move the traffic
    // on every call.
    if (setting === 'balancer.failover.hook' && !readsAction)
      yield { code: 'hook-ignores-action', setting, path }
  }
  for (const { setting, program } of listProgramsInSettings(application.sections, FileSchema)) {
    // Look for a file in the repository that the user may have meant by this program name. A file in a
    // subdirectory only matches if the name has an extension, so that `node` isn't assumed to mean the
    // repository's `bin/node`.
    const isMeant = (path: string) =>
      path === program || (program.includes('.') && posix.basename(path) === program)
    const path = program.includes('/') ? undefined : source.files.find(isMeant)
    if (path !== undefined) yield { code: 'hook-without-path', setting, program, path }
  }
  for (const [variable, [first]] of Map.groupBy(unset, each => each.variable)) {
    const { setting = [] } = first ?? {}
    yield {
      code: 'variable-unset',
      variable,
      setting: setting.join('.'),
      running: locateSettingInRunningRelease(members, setting),
    }
  }
}

/**
 * Tells where the user can find a setting's value in the running release: either in a file on a host,
 * or in a service's environment variable. Returns undefined if the value isn't available.
 */
function locateSettingInRunningRelease(members: readonly Member[], setting: readonly string[]) {
  const [section, service = '', key, name = ''] = setting
  const { label: host = '', agent } = members.find(isRunningBalancer) ?? members[0] ?? {}
  const origin = agent?.releases[0]?.origin
  const deploy = agent?.application.complete[0]
  if (agent === undefined || origin === undefined || deploy === undefined) return undefined
  if (section !== 'services' || key === 'basic_auth')
    return {
      host,
      path: applicationPaths(agent.stateDir, agent.application.name).release(deploy.release),
    }
  const isSet = origin.services.some(other => other.name === service && other.variables?.includes(name))
  return isSet ? { service, name } : undefined
}

/**
 * Refuses a deploy that would replace another repository's application, undo a teammate's commit, or
 * undo a rollback.
 */
export function* checkSafeToReplaceRunningCode(
  { members, application, facts, history }: Pick<Site, 'facts' | 'application' | 'members' | 'history'>,
  intent: DeployIntent,
): RuleResults {
  const { commit, user } = findActiveDeploy(members) ?? {}
  if (user === undefined) return
  // This command has just generated `muster.yaml` and named the application after its directory. Names
  // such as `app` are common, so the running application with this name may be an unrelated one.
  if (intent.isFirst) return yield { code: 'name-in-use' }
  if (!intent.isForced) yield* history.checkRolledBackCode(intent.source.digest, intent.source.commit)
  const { runningCommit } = facts
  if (commit === undefined || runningCommit === 'included') return
  const [domain, ...others] = members
    .flatMap(({ agent }) => listNonWildcardDomains(agent.releases[0]))
    .map(hostOf)
  const ours = application.services.flatMap(({ domains = [] }) => domains).map(hostOf)
  const isKnown = runningCommit === 'newer' || runningCommit === 'diverged'
  if (!isKnown && domain !== undefined && ![domain, ...others].some(name => ours.includes(name)))
    yield { code: 'other-application', commit, domain }
  // If the local and the running commit have diverged, only warn, because that is normal after a rebase
  // or when branches are deployed to staging. In a shallow clone (`cut-off`), git can't compare the
  // commits, so only refuse if the release history shows that the local commit is older.
  else if (runningCommit === 'diverged') yield { code: 'commit-diverged', commit, user }
  else if (
    !intent.isForced &&
    (runningCommit !== 'cut-off' || history.wasDeployedBeforeRunningCommit(intent.source.commit))
  )
    yield { code: 'commit-missing', commit, user }
}

/**
 * Reports the secrets that a deploy changes, and refuses to revert one to an earlier value. An outdated
 * `.env.muster` would otherwise undo a teammate's change.
 */
export function* checkSecrets({
  application,
  history,
  intent,
}: Pick<Site, 'intent' | 'application' | 'history'>): RuleResults {
  const { running } = history
  if (running === undefined) return
  const flattenValues = (sections: Sections, services: readonly (DeclaredService | undefined)[]) =>
    flattenSettings({
      ...sections,
      services: Object.fromEntries(
        services.map(each => [each?.name, { env: each?.settings.env, secrets: each?.secrets }]),
      ),
    })
  const [current, ...earlier] = [running, ...history.replaced].map(past =>
    flattenValues(
      past.origin.sections,
      past.origin.services.map(service => history.findServiceSettings(past, service)),
    ),
  )
  const has = (value: unknown, secret: string) => typeof value === 'string' && value.includes(secret)
  const changed = [...flattenValues(application.sections, application.services)].filter(
    ([path, value]) =>
      (current?.get(path) ?? value) !== value &&
      application.secrets.some(secret => secret !== '' && has(value, secret)),
  )
  const reverted = changed.filter(([path, value]) => earlier.some(values => values.get(path) === value))
  if (reverted.length > 0 && !intent.isForced)
    yield {
      code: 'secret-goes-back',
      settings: reverted.map(([path]) => path),
      user: running.deploy.user,
    }
  else if (changed.length > 0) yield { code: 'secrets-change', settings: changed.map(([path]) => path) }
}
