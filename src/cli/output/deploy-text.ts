/** The sentences about restarts, migrations and the requests that have tested a release. */
import type { Judged, PreDeployEvent, RolloutOutcome } from '../../replicas/rollout/responses.ts'
import { formatCount, groupBy, hostOf, joinNames, shell, splitDomain } from '../../base/tools/index.ts'
import { printable, printableLine } from './table.ts'

/**
 * Says how the restart of a service has ended.
 * @param name the text's first word: the service's name, or the host's name if the command names hosts
 */
export function outcomeText(name: string, outcome: RolloutOutcome): string {
  const { state, sentence, why, output, service } = outcome
  if (state === 'done') return `${name}: ${printable(sentence)}`
  if (state === 'stuck') {
    const hint = why.code === 'budget-waits' ? '. To replace it anyway, run the command again' : ''
    return `${name} has waited for a minute: ${printable(sentence)}${hint}`
  }
  const lines = output.map(line => `  ${printableLine(line)}`)
  return [
    `${name} failed: ${printable(sentence)}`,
    ...lines,
    `To see more: ${shell`muster why ${service}`}`,
  ].join('\n')
}

/** Returns the lines to print for one event of a `pre_deploy` command. */
export function preDeployLines(event: PreDeployEvent, nameOf: (service: string) => string): string[] {
  const name =
    'service' in event ? `${printable(nameOf(event.service))}: its migration (pre_deploy)` : ''
  switch (event.code) {
    case 'pre-deploy-begun':
      return [`${name} runs`]
    case 'pre-deploy-output': {
      const lines = event.lines.map(line => `  ${printableLine(line)}`)
      if (event.missing <= 0) return lines
      return [printable(`  … ${formatCount(event.missing, 'line')}, which muster logs shows`), ...lines]
    }
    case 'pre-deploy-stopping':
      return ['interrupted; waiting until the command has stopped']
    case 'pre-deploy-ended': {
      if (event.state === 'done') return [`${name} is done`]
      const verb = event.state === 'failed' ? 'failed' : 'is out of sight'
      return [`${name} ${verb}: ${printable(event.sentence)}`]
    }
  }
}

/** Says which requests have tested a release, and which could not. */
export function judgedLines({ domains, traffic, requests, errors }: Judged): string[] {
  const ofDomains = [
    ...groupBy(domains, ({ name, status }) => `${status} ${splitDomain(name).path}`).values(),
  ].map(alike => {
    const { path } = splitDomain(alike[0]?.name ?? '')
    const page = `GET ${path}/ of ${joinNames(alike.map(({ name }) => `"${hostOf(name)}"`))}`
    const status = alike[0]?.status
    if (status === undefined)
      return `warning: ${page} was not tried. That needs a new server, a balancer that answers, and \`settings.ownRequestLines\` if the template is your own`
    return status < 500
      ? `${page} answers ${status}`
      : `warning: ${page} answers ${status}. No earlier release is known to do better, so this one stays`
  })
  const judged = `${formatCount(requests, 'request')} of visitors to the new servers`
  const ofTraffic = {
    unchanged: [],
    unread: [
      'warning: no balancer has shown an access log, so the requests of visitors were not judged',
    ],
    read: [
      errors === undefined
        ? `judged ${judged}${requests > 0 ? ', with no error' : ''}`
        : `warning: judged ${judged}, with ${errors}. That does not show that the old release did better`,
    ],
  }
  return [...ofDomains, ...ofTraffic[traffic]].map(printable)
}

/**
 * Warns that the old replica stops before the new one starts.
 * @param name the text's first word: the service's name, or the host's name if the command names hosts
 */
export function stopsFirstText(name: string): string {
  return `${printable(name)}: two replicas cannot run here side by side, so the old one stops first, and one is missing meanwhile. To avoid that, use no fixed port`
}
