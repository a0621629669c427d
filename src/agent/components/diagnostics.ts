import type { Deploys } from '../../deploy/index.ts'
import {
  answerWhy,
  askForVerdict,
  loadReport,
  OtherAgents,
  type Sources,
  whyReport,
} from '../../diagnostics/index.ts'
import type { OperatorDrains } from '../../drain/index.ts'
import type { Configuring } from '../apply/configuring.ts'
import { historyOf } from '../journal/journal-api.ts'
import { statusOf } from '../status.ts'
import type { BalancerParts } from './balancer.ts'
import type { NodeContext } from './context.ts'

interface DiagnosedParts extends BalancerParts {
  readonly configuring: Configuring
  readonly drains: OperatorDrains
  readonly deploys: Deploys
}

/** Answers `status`, `why` and `history`. A balancer also keeps the report for the dashboard. */
export async function startDiagnostics(node: NodeContext, parts: DiagnosedParts): Promise<void> {
  const { journal, scope, components } = node
  const sources = sourcesOf(node, parts)
  scope.defer(answerWhy(sources))
  const reporter = await startReport(node, parts, sources)
  components.add({
    api: {
      reporter,
      verdict: () => reporter?.verdict() ?? askForVerdict(node),
      status: () => statusOf({ ...node, balancing: parts.balancing, sources }),
      history: query => historyOf(journal, query, reporter?.past),
      why: subject => whyReport(sources, subject),
    },
  })
}

function sourcesOf(node: NodeContext, parts: DiagnosedParts): Sources {
  const { config, clock, log, serf, keyring, journal, supervisor, components } = node
  const { balancing, configuring, drains } = parts
  return {
    clock,
    log,
    serf,
    journal,
    balancer: balancing,
    others: new OtherAgents(node),
    hasJoinList: config.cluster.join.length > 0,
    services: () => supervisor.services(),
    warnings: () => components.warnings(),
    certificates: parts.certificateMessages,
    // After a shutdown of gossip, no balancer can be asked.
    drains: async () => (serf.state() === 'shutdown' ? [] : (await drains.list()).drains),
    fileProblem: () => configuring.fileProblem(),
    keyWarnings: () => configuring.keyWarnings(keyring?.primary),
  }
}

async function startReport(node: NodeContext, parts: DiagnosedParts, sources: Sources) {
  const { config, keyring, supervisor, journal, scope, components } = node
  const { balancing, configuring, deploys } = parts
  if (balancing === undefined) return undefined
  const { Reporter } = await loadReport()
  const reporter = new Reporter({
    sources,
    balancing,
    supervisor,
    journal,
    config: () => configuring.inForce,
    canAskOthers: keyring !== undefined && config.api.peer_port !== false,
    deploys: () => deploys.jobs(),
  })
  // The dashboard's streams end before HAProxy, which would wait for those that pass through it.
  components.add({ warnings: () => reporter.warnings(), stop: how => reporter.end(how) })
  await reporter.start(scope)
  scope.defer(deploys.onChange(() => reporter.wake()))
  return reporter
}
