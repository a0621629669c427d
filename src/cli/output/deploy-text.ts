/** The sentences about restarts and migrations. */
import type { PreDeployEvent, RolloutOutcome } from '../../replicas/deploy/responses.ts'
import { formatCount, shell } from '../../base/tools/index.ts'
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
export function preDeployLines(event: PreDeployEvent): string[] {
  const name = 'the migration (pre_deploy)'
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

/**
 * Warns that the old replica stops before the new one starts.
 * @param name the text's first word: the service's name, or the host's name if the command names hosts
 */
export function stopsFirstText(name: string): string {
  return `${printable(name)}: two replicas cannot run here side by side, so the old one stops first, and one is missing meanwhile. To avoid that, use no fixed port`
}
