/**
 * The messages that describe the steps of a plan, and the events during the switch to a new release.
 */
import { parseRuntimePackageName } from '../../application/index.ts'
import { formatCount, hostOf, printable, printableLine, splitDomain } from '../../base/tools/index.ts'
import { joinNames } from '../../base/tools/sentences.ts'
import { toShortName } from '../../cluster/tags/tags.ts'
import { releaseNameOf } from '../../replicas/applications/schema.ts'
import type { CanarySummary, PreDeployEvent, RolloutOutcome } from '../../replicas/rollout/responses.ts'
import type { ReleaseDifference } from './changes.ts'
import type { Step } from './steps.ts'
import { transferText } from './transfer.ts'

/** Describes what a step will do. */
export function stepText(step: Step): string {
  switch (step.kind) {
    case 'install':
      return `install ${packagesText(step)}`
    case 'tunnel-key':
      return `install ${packagesText(step)}, and generate a key`
    case 'tunnel':
      return `set up WireGuard${step.peers.length > 0 ? ` to ${joinNames(step.peers)}` : ''}`
    case 'renew-join':
      return 'replace the lost hosts in its cluster.join'
    case 'promote':
      return step.wasBalancer
        ? 'give it the balancer key of the other load balancers'
        : 'make it a load balancer'
    case 'first-balancer':
    case 'join':
      return `start its agent as ${step.name}${step.isBalancer ? ', a load balancer' : ''}`
    case 'public-ips':
      return `use ${joinNames(step.ips)} as its public address`
    case 'copy':
      return `copy the application ${step.application} here`
    case 'build':
      return step.databases.length > 0
        ? `build, with ${joinNames(step.databases)} running during the build`
        : 'build'
    case 'take-site':
      return 'extract the static files from the build'
    case 'build-image':
      return `build the image of ${step.service} for ${step.platform}, on your machine`
    case 'store':
      return ['send the release', ...step.changes.map(changeText)].join('\n  ')
    case 'backups':
      return `${step.checks ? 'check backup.repository, and ' : ''}set up the backups`
    case 'back-up':
      return `back up ${joinNames(step.volumes)}, because the image, command or environment of a service changes`
    case 'revoke':
      return 'remove the credentials of backup.repository'
    case 'keep-copy':
      return `keep its copy of the volume ${step.volume} as a pinned snapshot`
    case 'stage':
      return [
        ...step.fences.map(
          host => `stop the application on ${host}, which is still reachable over SSH`,
        ),
        ...step.transfers.map(each => transferText(each)),
      ].join('\n')
    case 'stage-stopped':
      return `read ${joinNames(step.transfers.map(({ volume }) => volume))} while writes are stopped`
    case 'swap':
      return `replace the contents of ${joinNames(step.transfers.map(({ volume }) => volume))} with that data, and keep the old contents as a snapshot. The application is down until the switch`
    case 'stop':
      return `stop the application on ${joinNames(step.hosts)}${step.isClean ? ', and kill all its processes' : ''}${step.startsAgain ? `. If the new release fails, release ${releaseNameOf(step.startsAgain.release)} starts again` : ''}`
    case 'switch':
      return `switch ${joinNames(step.hosts)}`
    case 'withdraw':
      return `delete ${step.input.everything ? "the application's secrets" : 'the secrets that muster.yaml no longer assigns to it'}`
    case 'second-copy':
      return `copy the volume ${step.volume} to ${step.to ?? 'backup.repository'}`
    case 'retire':
      return `stop the application, and delete its secrets${step.stopsAgent ? '. Then stop and disable the agent' : ''}`
    case 'forget-members':
      return `remove ${joinNames(step.nodes)} from the list of members`
    case 'drop-peers':
      return 'remove the former hosts from the tunnel'
    case 'new-key':
      return 'change the cluster key'
    case 'demote':
      return 'remove its load balancer role'
  }
}

export function packagesText({
  muster,
  packages,
}: {
  muster?: string | undefined
  packages: readonly string[]
}): string {
  const names = packages.map(name => {
    const runtime = parseRuntimePackageName(name)
    return runtime === undefined ? name : `${runtime.name} ${runtime.version}`
  })
  return [...(muster ? [`Muster ${muster}`] : []), ...names].join(', ')
}

function changeText({ name, how, isRebuilt, keys = [], variables = [] }: ReleaseDifference): string {
  if (how === 'restarted') return `${name}: restarts with the other processes`
  const parts = [
    ...(isRebuilt ? ['the build'] : []),
    ...keys,
    ...variables.map(variable => `the environment variable ${variable}`),
  ]
  return `${name}: ${how}${parts.length > 0 ? ` (${parts.join(', ')})` : ''}`
}

export function rolloutText({ service, state, sentence, output }: RolloutOutcome): string {
  if (state === 'done') return `${toShortName(service)}: ${sentence}`
  return [`${toShortName(service)} failed: ${sentence}`, ...output].join('\n  ')
}

/** Returns the lines to print for one event of a `pre_deploy` command. */
export function preDeployLines(event: PreDeployEvent): string[] {
  const name = 'service' in event ? `${toShortName(event.service)}: its pre_deploy command` : ''
  switch (event.code) {
    case 'pre-deploy-begun':
      return [`${name} is running`]
    case 'pre-deploy-output': {
      const lines = event.lines.map(line => `  ${printableLine(line)}`)
      if (event.missing <= 0) return lines
      return [
        printable(`  … ${formatCount(event.missing, 'line')} omitted (see muster logs)`),
        ...lines,
      ]
    }
    case 'pre-deploy-stopping':
      return ['interrupted; waiting for the command to stop']
    case 'pre-deploy-ended': {
      if (event.state === 'done') return [`${name} is done`]
      const verb = event.state === 'failed' ? 'failed' : 'can no longer be monitored'
      return [`${name} ${verb}: ${printable(event.sentence)}`]
    }
  }
}

/**
 * Returns the lines that report the canary check: which requests tested the release, and what couldn't
 * be tested.
 */
export function canaryCheckLines({ domains, traffic, requests, errors }: CanarySummary): string[] {
  const domainLines = [
    ...Map.groupBy(domains, ({ name, status }) => `${status} ${splitDomain(name).path}`).values(),
  ].map(alike => {
    const { path } = splitDomain(alike[0]?.name ?? '')
    const page = `GET ${path}/ of ${joinNames(alike.map(({ name }) => `"${hostOf(name)}"`))}`
    const status = alike[0]?.status
    if (status === undefined)
      return `warning: ${page} was not tested. The test needs a new server, a reachable load balancer and, if you use a custom template, \`settings.ownRequestLines\``
    return status < 500
      ? `${page} answers ${status}`
      : `warning: ${page} answers ${status}. There is no evidence that an earlier release worked better, so this release stays active`
  })
  const judged = `${formatCount(requests, 'request')} from users to the new servers`
  const trafficLines = {
    unchanged: [],
    unread: [
      'warning: no load balancer provided an access log, so requests from users were not checked',
    ],
    read: [
      errors !== undefined
        ? `warning: checked ${judged}, with ${errors}. There is no evidence that the old release had fewer errors`
        : requests > 0
          ? `checked ${judged}, with no errors`
          : 'no users sent requests to the new servers during the canary check',
    ],
  }
  return [...domainLines, ...trafficLines[traffic]].map(printable)
}
