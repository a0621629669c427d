/**
 * Offers a stored release to the hosts, starts the deploy job on an agent, and reports the job's
 * progress and outcome to the user.
 */
import { randomUUID } from 'node:crypto'
import { messageOf, shell } from '../../base/tools/index.ts'
import { RefusedError } from '../../cluster/api/index.ts'
import { toShortName } from '../../cluster/tags/tags.ts'
import type { DeployBegun, DeployEvent, DeployReport } from '../../replicas/rollout/responses.ts'
import { canaryCheckLines, preDeployLines, rolloutText } from '../plan/step-text.ts'
import type { Switch } from '../plan/steps.ts'
import type { RequestFor } from '../protocol/operations.ts'
import type { Outcome } from './execute.ts'
import { callHost, type HostCallContext, runOnEachHost, type Output } from './work.ts'

export type RolloutOptions = Pick<RequestFor<'begin'>, 'atOnce' | 'watchFor' | 'ignoresErrors'>

/**
 * The options for the calls that start, follow and interrupt the deploy job. Ctrl-C must not cancel
 * these calls, because the job would then keep running on the host unobserved.
 */
const UNINTERRUPTED = { signal: undefined }
/**
 * Successful rollout results that are too routine to print permanently, such as a running worker or a
 * host without a replica. They are only shown as progress.
 */
const QUIET_REASON_CODES = ['rollout-running', 'rollout-no-replica', 'switched']

/**
 * Offers the release to the hosts that don't have it yet, and waits until they have switched to it or
 * rolled back.
 * @returns The outcome, or `overtaken` if another deploy started first.
 * @throws Error if the release can't be offered, in which case the running services are unchanged.
 */
export async function runReleaseSwitch(
  input: Switch,
  pace: RolloutOptions,
  work: HostCallContext,
): Promise<Outcome | 'overtaken'> {
  const { offer, behind, job } = input
  try {
    await runOnEachHost(behind, host => callHost(work, host, 'offer', offer))
  } catch (failure) {
    // The agents already validated the release itself, so a refusal here means that another deploy
    // started first.
    if (failure instanceof Error && failure.cause instanceof RefusedError) return 'overtaken'
    throw failure
  }
  if (job === undefined) return await awaitOutdatedHosts(input, work)
  work.signal.throwIfAborted()
  try {
    return await runDeployJob(job, input, pace, work)
  } catch (failure) {
    if (failure === work.signal.reason || failure instanceof RefusedError) throw failure
    work.output.say(messageOf(failure), job)
    return 'unknown'
  }
}

/**
 * Waits until the hosts that missed the active release are running it. They need neither a migration
 * nor a canary check.
 */
async function awaitOutdatedHosts({ hosts }: Switch, work: HostCallContext): Promise<Outcome> {
  const all = await runOnEachHost(
    hosts.map(({ label: host, services }) => ({ host, services })),
    async ({ host, services }) => {
      const { outcomes } = await callHost(work, host, 'settle', { services })
      for (const outcome of outcomes) work.output.say(rolloutText(outcome), host)
      return outcomes
    },
  )
  return all.flat().every(({ state }) => state === 'done') ? 'complete' : 'incomplete'
}

async function runDeployJob(
  host: string,
  { offer, hosts, skipsPreDeploy = false }: Switch,
  pace: RolloutOptions,
  work: HostCallContext,
): Promise<Outcome | 'overtaken'> {
  const { output, signal } = work
  const id = randomUUID()
  const request = {
    ...pace,
    id,
    number: offer.number,
    hosts: hosts.map(({ node }) => node),
    skipsPreDeploy: skipsPreDeploy || offer.keepsDatabases === true,
  }
  const begun = await callHost(work, host, 'begin', request, UNINTERRUPTED)
  if (begun.id !== id) return await waitForOtherDeploy(host, begun, work)
  const interrupt = () => {
    output.say(
      'interrupted; the hosts are rolling back, and will finish even if you press Ctrl-C again',
    )
    callHost(work, host, 'interrupt', { id }, UNINTERRUPTED).catch(failure =>
      output.say(`could not interrupt the deploy, so it may still be running: ${messageOf(failure)}`),
    )
  }
  if (signal.aborted) interrupt()
  signal.addEventListener('abort', interrupt)
  const labelOf = (node: string) => hosts.find(each => each.node === node)?.label ?? node
  const onReport = (report: DeployReport) =>
    report.events.forEach(event => printEvent(event, report, labelOf, output))
  const report = await callHost(work, host, 'follow', begun, { ...UNINTERRUPTED, onReport }).finally(
    () => signal.removeEventListener('abort', interrupt),
  )
  if (report.end === 'agent-killed') return 'unknown'
  printOutcome(report, labelOf, output)
  if (report.end !== 'done') return 'failed'
  return report.missed.length === 0 ? 'complete' : 'incomplete'
}

async function waitForOtherDeploy(
  host: string,
  job: DeployBegun,
  work: HostCallContext,
): Promise<'overtaken'> {
  let hasPrinted = false
  const onReport = ({ user }: DeployReport) => {
    if (!hasPrinted) work.output.say(`waiting for a deploy by ${user} to finish`)
    hasPrinted = true
  }
  // Ignore errors, because the next planning round asks the hosts again.
  await callHost(work, host, 'follow', job, { onReport }).catch(() => work.signal.throwIfAborted())
  return 'overtaken'
}

function printOutcome(report: DeployReport, labelOf: (node: string) => string, output: Output): void {
  const { end, missed, hosts, error, stoppedBy = 'you', preDeploy } = report
  const later =
    end === 'done'
      ? 'This host will switch to the new release automatically when it is back'
      : 'If this host has not rolled back yet, it will do so within a minute'
  for (const { node, problem } of missed) output.say(`${problem}. ${later}`, labelOf(node))
  if (end === 'done') return
  const stop =
    end === 'agent-stopped'
      ? 'the agent that was running the deploy stopped'
      : `stopped by ${stoppedBy}`
  const failed = hosts.find(({ state }) => state === 'failed')
  const hint =
    failed &&
    shell`. To see more: muster logs ${toShortName(failed.service)} --since 10m` +
      output.wording.fileOption
  output.say(`the deploy failed: ${error?.message ?? stop}${hint ?? ''}`)
  if (preDeploy !== undefined)
    output.say(
      preDeploy === 'done'
        ? 'the pre_deploy command has already run, and Muster does not undo its changes'
        : 'if the pre_deploy command had already changed anything, Muster does not undo that',
    )
}

function printEvent(
  event: DeployEvent,
  report: DeployReport,
  labelOf: (node: string) => string,
  output: Output,
): void {
  switch (event.code) {
    case 'host-progress':
      return output.progress(event.sentence, labelOf(event.node))
    case 'host-ended': {
      const { state, why, node } = event.host
      return output[state === 'done' && QUIET_REASON_CODES.includes(why.code) ? 'progress' : 'say'](
        rolloutText(event.host),
        labelOf(node),
      )
    }
    case 'host-watched':
      return output.progress(
        `watching the new release here${event.forMs > 0 ? ` for ${event.forMs / 1_000} s` : ''}`,
        labelOf(event.node),
      )
    case 'host-lost':
      return output.say('is not responding; the deploy continues without it', labelOf(event.node))
    case 'judged':
      return canaryCheckLines(event).forEach(line => output.say(line))
    case 'going-back':
      return output.say('rolling back')
    default: {
      const isDone = event.code === 'pre-deploy-ended' && event.state === 'done'
      return output[isDone ? 'progress' : 'say'](
        preDeployLines(event).join('\n'),
        labelOf(report.preDeployHost ?? ''),
      )
    }
  }
}
