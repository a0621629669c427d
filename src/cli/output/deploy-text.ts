/** The sentences about restarts, releases and deploys. */
import type {
  DeployEvent,
  DeployReport,
  MissedHost,
  ReleaseEvent,
  RolloutOutcome,
} from '../../cluster/api/index.ts'
import { formatAge, formatCount, shell } from '../../base/tools/index.ts'
import { skipsRelease } from '../../replicas/deploy/client.ts'
import { joinNames } from './drain-text.ts'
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

/**
 * Returns the lines to print for one event of a `release` command.
 * @param node the host that runs the command. Undefined: this host
 */
export function releaseLines(event: ReleaseEvent, service: string, node: string | undefined): string[] {
  const name = printable(`the release of ${service}${node === undefined ? '' : ` on ${node}`}`)
  switch (event.code) {
    case 'release-begun':
      return [`${name} runs`]
    case 'release-output': {
      const lines = event.lines.map(line => `  ${printableLine(line)}`)
      if (event.missing <= 0) return lines
      return [printable(`  … ${formatCount(event.missing, 'line')}, which muster logs shows`), ...lines]
    }
    case 'release-stopping':
      return ['interrupted; waiting until the command has stopped']
    case 'release-ended': {
      if (event.state === 'done') return [`${name} is done`]
      const verb = event.state === 'failed' ? 'failed' : 'is out of sight'
      return [`${name} ${verb}: ${printable(event.sentence)}`]
    }
  }
}

/** Returns the lines to print for one event of a deploy. */
export function eventLines(event: DeployEvent, { service, releaseHost }: DeployReport): string[] {
  switch (event.code) {
    case 'planned':
      return [`restarting ${printable(service)} on ${joinNames(event.hosts)}`]
    case 'hosts-begun':
    case 'judged':
    case 'not-tried':
    case 'going-back':
      return []
    case 'host-progress':
      return [printable(`${event.node}: ${event.sentence}`)]
    case 'host-stops-first':
      return [stopsFirstText(event.node)]
    case 'host-lost':
      return [`${printable(event.node)}: the host is lost; the deploy goes on without it`]
    case 'host-watched':
      return [`${printable(event.node)}: ready; watching it for ${event.forMs / 1_000} s`]
    case 'host-ended':
      return [outcomeText(printable(event.host.node), event.host)]
    default:
      return releaseLines(event, service, releaseHost)
  }
}

/**
 * Warns that the old replica stops before the new one starts.
 * @param name the text's first word: the service's name, or the host's name if the command names hosts
 */
export function stopsFirstText(name: string): string {
  return `${printable(name)}: two replicas cannot run here side by side, so the old one stops first, and one is missing meanwhile. To avoid that, use no fixed port`
}

/**
 * Returns the message that another deploy is already running, and that this command waits for it.
 * @param node the host whose agent runs that deploy
 */
export function followingText({ service, user, since }: DeployReport, node: string): string {
  const ageMs = Math.max(0, Date.now() - Date.parse(since))
  return printable(
    `a deploy of ${service} runs already: ${user} began it on ${node}, ${formatAge(ageMs)} ago. This command follows it, and then deploys again. If you do not need that, press Ctrl-C now; the running deploy goes on`,
  )
}

/**
 * Returns the message for a deploy that Ctrl-C has ended. It names the hosts that are still restarting.
 */
export function interruptedText(deploy: DeployReport): string {
  const running = runningHosts(deploy)
  if (running.length === 0) return 'interrupted'
  return `interrupted; the restart on ${joinNames(running)} goes on. To continue with the others, run the command again`
}

/**
 * Describes the last known progress of a deploy whose agent has ended or no longer answers.
 * @param node the host whose agent ran the deploy
 */
export function unfinishedLines(deploy: DeployReport, node: string): string[] {
  const { end, service, hosts, unchanged, release } = deploy
  const done = hosts.filter(({ state }) => state === 'done').length
  const count = `${done} of ${formatCount(hosts.length + unchanged.length, 'host')} done`
  const how = end === 'agent-stopped' ? 'has stopped' : 'was killed, or its host went down'
  const running = runningHosts(deploy)
  const left =
    end === undefined ? 'not begun by then' : 'not restarted, so the old version still runs there'
  const command = `${shell`muster restart ${service} --everywhere`}${skipsRelease(deploy) ? ' --no-release' : ''}`
  const lines = [
    end === undefined
      ? `it is not known how far the deploy has come. The last news from ${node}: ${count}`
      : `the agent of ${node} ${how}. The deploy has ended with it: ${count}`,
    release === 'unknown' &&
      `the result of the release is not known. To see its output: ${shell`muster logs ${service} --everywhere`}`,
    running.length > 0 && `the result of the restart on ${joinNames(running)} is not known`,
    unchanged.length > 0 && `${left}: ${joinNames(unchanged)}`,
    `to finish the deploy: ${command}`,
  ]
  return lines.filter(line => line !== false).map(line => printable(line))
}

/** Says what to do with a host that was dead during a deploy. */
export function missedText(host: MissedHost, service: string): string {
  const { node, isOutdated } = host
  const state =
    isOutdated === true ? 'gets no requests while other hosts can serve' : 'may run its old version'
  return printable(
    `${node} has missed the deploy. When it is back, it ${state}. Put the new version in place there, and run: ${shell`muster restart ${service} --on ${node}`}`,
  )
}

function runningHosts({ hosts }: DeployReport): string[] {
  return hosts.filter(({ state }) => state === 'running').map(({ node }) => node)
}
