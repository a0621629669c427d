/** Executes the steps that take back secrets and remove hosts. */
import { joinNames, messageOf } from '../../base/tools/index.ts'
import type { Step, StepOf } from '../plan/steps.ts'
import type { ResponseFor } from '../protocol/operations.ts'
import { callHost, type CommandContext, runOnEachHost } from './work.ts'

/**
 * Takes a snapshot of a volume, and waits until its new backup host or the bucket has one.
 * @throws if the copy doesn't arrive
 */
export async function makeSecondCopy(
  { host, volume, to }: StepOf<'second-copy'>,
  ip: string | undefined,
  work: CommandContext,
): Promise<void> {
  work.output.say(`copying the volume ${volume} to ${to ?? 'backup.repository'}`, host)
  await callHost(work, host, 'runBackups', { isPull: false })
  if (to !== undefined) await callHost(work, to, 'runBackups', { isPull: true })
  const { snapshots, offsite } = await callHost(work, to ?? host, 'snapshots', {})
  if (!(to === undefined ? offsite : snapshots).some(each => each.volume === volume && each.ip === ip))
    throw new Error(
      `${to ?? 'backup.repository'} has no copy of the volume ${volume} yet, so no host was removed. To see why: muster backup${work.output.wording.fileOption}`,
    )
}

/**
 * Runs the steps that follow a completed deploy or removal.
 * @throws if a step fails. The next deploy plans the remaining steps again
 */
export async function runRemovalSteps(steps: readonly Step[], work: CommandContext): Promise<void> {
  const { output, application } = work
  const stepsOf = <Kind extends Step['kind']>(kind: Kind) =>
    steps.filter((step): step is StepOf<Kind> => step.kind === kind)
  await runOnEachHost(stepsOf('withdraw'), async ({ host, input }) => {
    const kept = await callHost(work, host, 'withdraw', input)
    if (input.everything) output.say(describeDeletion(application, kept), host)
    else output.say('deleted the secrets that muster.yaml no longer assigns to this host', host)
  })
  // One host at a time, because a load balancer first hands its traffic to another one.
  for (const { host, stopsAgent, users } of stepsOf('retire'))
    await runOnEachHost([host], async () => {
      output.say(
        describeDeletion(application, await callHost(work, host, 'retire', { stopsAgent })),
        host,
      )
      if (stopsAgent)
        output.say("left the cluster. Its agent is disabled, and the cluster's keys are deleted", host)
      else if (users.length > 0) output.say(`stays in the cluster for ${joinNames(users)}`, host)
    })
  // The key comes first. Once the members are forgotten, no later deploy would know that it is due.
  for (const step of stepsOf('new-key')) await changeClusterKey(step, work)
  await runOnEachHost(stepsOf('drop-peers'), ({ host, input }) => callHost(work, host, 'tunnel', input))
  for (const { hosts, nodes } of stepsOf('forget-members'))
    await runOnEachHost(hosts, host => callHost(work, host, 'forgetMembers', { nodes }))
}

/** Each phase ends on all hosts before the next begins, so the members understand each other throughout. */
async function changeClusterKey({ hosts, input: key }: StepOf<'new-key'>, work: CommandContext) {
  try {
    for (const phase of ['install', 'use', 'only'] as const)
      await runOnEachHost(hosts, host =>
        callHost(work, host, 'changeKey', { phase, key }, { signal: undefined }),
      )
  } catch (cause) {
    throw new Error(
      `the cluster key was not changed on all hosts: ${messageOf(cause)}\nThe cluster keeps working. To finish, run: muster keys${work.output.wording.fileOption} --rotate`,
      { cause },
    )
  }
  work.output.say('the cluster has a new key')
}

function describeDeletion(
  application: string,
  { databases, hasBackups }: ResponseFor<'withdraw'>,
): string {
  const kept = [
    ...(hasBackups ? ['the passwords of its backups'] : []),
    ...databases.map(name => `the password of ${name}, which an export of its data needs`),
  ]
  return `deleted the secrets of ${application}${kept.length > 0 ? `, except for ${joinNames(kept)}` : ''}`
}
