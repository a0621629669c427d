/** Messages about restarting a service. */
import type { RolloutOutcome } from '../../replicas/rollout/responses.ts'
import { printable, printableLine, shell } from '../../base/tools/index.ts'

/**
 * Describes the outcome of restarting a service.
 * @param name the name that the message begins with: the service's name, or the host's name if the user
 *   specified hosts
 */
export function describeRestartOutcome(name: string, outcome: RolloutOutcome): string {
  const { state, sentence, why, output, service } = outcome
  if (state === 'done') return `${name}: ${printable(sentence)}`
  if (state === 'stuck') {
    const hint =
      why.code === 'budget-waits' || why.code === 'haproxy-waits'
        ? '. To replace it anyway, run the command again'
        : ''
    return `${name} is still waiting after a minute: ${printable(sentence)}${hint}`
  }
  const lines = output.map(line => `  ${printableLine(line)}`)
  return [
    `${name} failed: ${printable(sentence)}`,
    ...lines,
    `To see more: ${shell`muster why ${service}`}`,
  ].join('\n')
}

/**
 * Returns a warning that the old instance has to stop before the new instance starts.
 * @param name the name that the message begins with: the service's name, or the host's name if the user
 *   specified hosts
 */
export function formatStopFirstWarning(name: string): string {
  return `${printable(name)}: the old and new instances cannot run side by side on this host, so the old one stops first, and the service is one replica short until the new one is ready. To avoid this, don't use a fixed port`
}
