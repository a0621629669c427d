/** The planner that deploys, restores, rollbacks and removals all share. It does no I/O. */
import { checkAddresses } from './addresses.ts'
import { checkBindMounts } from './bind-mounts.ts'
import { planBuilds } from './builds.ts'
import { chooseBetweenDivergedCopies } from './diverged.ts'
import { checkAccessRuleBypass, checkServedFiles } from './exposure.ts'
import type { DeployIntent, Facts, Intent } from './facts.ts'
import { planHostRemovals } from './former-hosts.ts'
import { checkHosts, planProtocolUpgrades } from './hosts.ts'
import { checkIsolationBegins } from './isolation.ts'
import { planLanguages } from './languages.ts'
import { planOtherApplications } from './neighbors.ts'
import { planPublicIps } from './public-ips.ts'
import { planRelease } from './release.ts'
import { checkRereadValues } from './reread-values.ts'
import { planRestore } from './restore.ts'
import { checkRoles, planDemotions } from './roles.ts'
import { planRollback } from './rollback.ts'
import { checkReplicaCounts } from './scale.ts'
import {
  isUndeterminedRemark,
  isRefusal,
  type UndeterminedRemark,
  type Note,
  type Refusal,
} from './sentences.ts'
import { planSetup } from './setup.ts'
import { type Site, buildSite } from './site.ts'
import { checkSafeToReplaceRunningCode, checkSecrets, checkSource } from './source.ts'
import { stepText } from './step-text.ts'
import {
  runsAfterSwitch,
  type RuleResults,
  type Goal,
  type Plan,
  type Step,
  withoutInput,
} from './steps.ts'
import { findActiveDeploy, wasRemoved } from './switch.ts'
import { emptyTarget } from './targets.ts'
import { findTransfers } from './find-transfers.ts'
import { planWithdrawals } from './withdrawals.ts'

/** The kinds of steps whose results are needed as input for later steps. */
const NEEDED_LATER: readonly Step['kind'][] = [
  'tunnel-key',
  'promote',
  'first-balancer',
  'join',
  'build',
  'build-image',
  'take-site',
]
/**
 * The kinds of steps that may run more than once in a command. Another deploy or a lost connection can
 * undo them, so they run whenever their result is missing on the hosts.
 */
const REPEATABLE: readonly Step['kind'][] = [
  'store',
  'stage',
  'stop',
  'stage-stopped',
  'swap',
  'switch',
]

/**
 * Plans the steps that carry out an intent, given the observed facts. A plan with refusals has no
 * steps.
 * @param done the steps that this command has already completed
 */
export function createPlan(intent: Intent, facts: Facts, done: readonly Step[] = []): Plan {
  const steps: Step[] = []
  const refusals: Refusal[] = []
  const notes: Note[] = []
  const later: UndeterminedRemark[] = []
  const findings = applyRules(buildSite(intent, facts, done))
  let next = findings.next()
  for (; !next.done; next = findings.next()) {
    const finding = next.value
    if (!('code' in finding)) steps.push(finding)
    else if (isRefusal(finding)) refusals.push(finding)
    else if (isUndeterminedRemark(finding)) later.push(finding)
    else notes.push(finding)
  }
  const goal = next.value
  const identities = new Set(done.map(computeStepKey))
  const repeated = steps.filter(
    step => !REPEATABLE.includes(step.kind) && identities.has(computeStepKey(step)),
  )
  const stuck = repeated.find(({ kind }) => goal === undefined || NEEDED_LATER.includes(kind))
  if (stuck && refusals.length === 0)
    refusals.push({ code: 'no-effect', on: 'host' in stuck ? stuck.host : '', step: stepText(stuck) })
  if (refusals.length > 0) return { steps: [], refusals, notes: [], later: [], goal: undefined }
  const remaining = steps.filter(step => !repeated.includes(step))
  const ordered = remaining.toSorted((a, b) => Number(runsAfterSwitch(a)) - Number(runsAfterSwitch(b)))
  return { steps: ordered, refusals, notes, later, goal }
}

function computeStepKey(step: Step): string {
  if (step.kind === 'build') return step.input.build.prefix
  const isBuild = step.kind === 'take-site' || step.kind === 'build-image'
  return isBuild ? step.input.prefix : JSON.stringify(withoutInput(step))
}

/**
 * Applies the planning rules in order. Planning continues after a refusal, unless the remaining rules
 * would be working with incorrect facts.
 */
function* applyRules(observedSite: Site): RuleResults<Goal | undefined> {
  const { intent, facts } = observedSite
  if (intent.kind === 'deploy') yield* checkSource(observedSite, intent)
  yield* checkHosts(observedSite)
  if (facts.failures.length > 0 || (yield* planProtocolUpgrades(observedSite))) return undefined
  yield* checkAddresses(observedSite)
  // If two hosts have diverged copies of a volume, the operator must choose one, except when removing
  // the application. Stopping the application is always safe, and it is how the operator stops the
  // writes to both copies.
  const volumes =
    intent.kind === 'remove'
      ? observedSite.volumes
      : yield* chooseBetweenDivergedCopies(observedSite, facts.lastWrites)
  if (volumes === undefined) return undefined
  const site = { ...observedSite, volumes }
  if (intent.kind === 'deploy') return yield* planDeploy(site, intent)
  if (intent.kind !== 'remove' && wasRemoved(site.members)) {
    yield { code: 'was-removed' }
    return
  }
  if (intent.kind === 'restore') return yield* planRestore(site, intent)
  if (findActiveDeploy(site.members) === undefined) {
    yield { code: 'not-deployed' }
    return
  }
  if (intent.kind === 'remove') {
    yield* planHostRemovals(site)
    yield* planWithdrawals(site)
    return yield* planRelease(site, emptyTarget())
  }
  const { target, transfers = [] } = (yield* planRollback(site, intent.to)) ?? {}
  return target && (yield* planRelease({ ...site, transfers }, target))
}

function* planDeploy(observedSite: Site, intent: DeployIntent): RuleResults<Goal | undefined> {
  yield* checkSafeToReplaceRunningCode(observedSite, intent)
  if (intent.unset.length > 0) return undefined
  const site = { ...observedSite, application: yield* planLanguages(observedSite, intent) }
  yield* checkRereadValues(site, intent)
  yield* checkSecrets(site)
  yield* checkServedFiles(site.application)
  yield* checkAccessRuleBypass(site.application)
  yield* checkIsolationBegins(site)
  yield* checkBindMounts(site)
  yield* checkReplicaCounts(intent)
  yield* checkRoles(site)
  // From here on, `members` describes the hosts as they will be after the setup steps.
  const ready = { ...site, members: yield* planSetup(site) }
  yield* planPublicIps(ready)
  yield* planOtherApplications(ready)
  const moving = { ...ready, transfers: yield* findTransfers(ready) }
  const goal = yield* planRelease(moving, yield* planBuilds(moving, intent))
  const demotions = [...planDemotions(site)]
  yield* demotions
  yield* planWithdrawals(
    site,
    demotions.flatMap(each => (!('code' in each) && each.kind === 'demote' ? each.host : [])),
  )
  return goal
}
