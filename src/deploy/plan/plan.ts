/** The one planner, for a deploy, a rollback and a removal. Pure. */
import { checkAddresses } from './addresses.ts'
import { planBuilds } from './builds.ts'
import { checkProtectedCode, checkServedFiles } from './exposure.ts'
import type { DeployIntent, Facts, Intent } from './facts.ts'
import { checkHosts, checkLanguages, planProtocolUpgrades } from './hosts.ts'
import { planNeighbours } from './neighbours.ts'
import { planRelease } from './release.ts'
import { checkRoles, planDemotions } from './roles.ts'
import { planRollback } from './rollback.ts'
import { isLater, isRefusal, type Later, type Note, type Refusal } from './sentences.ts'
import { planSetup } from './setup.ts'
import { type Site, siteOf } from './site.ts'
import { checkRunningCode, checkSecrets, checkSource } from './source.ts'
import type { Findings, Goal, Plan, Step } from './steps.ts'
import { activeDeployOn } from './switch.ts'
import { emptyTarget } from './targets.ts'
import { placeData } from './volumes.ts'

export function planFor(intent: Intent, facts: Facts): Plan {
  const [steps, refusals, notes, later]: [Step[], Refusal[], Note[], Later[]] = [[], [], [], []]
  const findings = applyRules(siteOf(intent, facts))
  let next = findings.next()
  for (; !next.done; next = findings.next()) {
    const found = next.value
    if (!('code' in found)) steps.push(found)
    else if (isRefusal(found)) refusals.push(found)
    else if (isLater(found)) later.push(found)
    else notes.push(found)
  }
  if (refusals.length > 0) return { steps: [], refusals, notes: [], later: [], goal: undefined }
  return { steps, refusals, notes, later, goal: next.value }
}

/** A refusal ends the planning only if the later rules would work with wrong facts. */
function* applyRules(found: Site): Findings<Goal | undefined> {
  const { intent, facts } = found
  if (intent.kind === 'deploy') yield* checkSource(found, intent)
  yield* checkHosts(found)
  if (facts.failures.length > 0 || (yield* planProtocolUpgrades(found))) return undefined
  yield* checkAddresses(found)
  if (intent.kind === 'deploy') return yield* planDeploy(found, intent)
  if (activeDeployOn(found.members) === undefined) return void (yield { code: 'not-deployed' })
  const target = intent.kind === 'remove' ? emptyTarget() : yield* planRollback(found, intent.to)
  return target && (yield* planRelease(found, target))
}

function* planDeploy(found: Site, intent: DeployIntent): Findings<Goal | undefined> {
  yield* checkRunningCode(found, intent)
  if (intent.unset.length > 0) return undefined
  const site = { ...found, application: yield* placeData(found) }
  yield* checkSecrets(site)
  yield* checkServedFiles(site.application)
  yield* checkProtectedCode(site.application)
  yield* checkRoles(site)
  // From here on, the members are those that the set-up will leave.
  const ready = { ...site, members: yield* planSetup(site) }
  yield* checkLanguages(site, intent)
  yield* planNeighbours(ready)
  const goal = yield* planRelease(ready, yield* planBuilds(ready, intent))
  yield* planDemotions(site)
  return goal
}
