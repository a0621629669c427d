import { readFileSync } from 'node:fs'
import { resolveOutputFormat, print, printJson } from '../../../src/cli/output/output.ts'
import { formatTable } from '../../../src/cli/output/table.ts'
import { compareScalers } from '../scaling/compare.ts'
import { APPLICATIONS } from '../scaling/site.ts'
import { parseTrace, TRACES } from '../scaling/trace.ts'
import type { TrafficOptions } from './options.ts'

/**
 * Compares Muster's autoscaling with that of Kubernetes, for each trace and each kind of application.
 */
export async function runTrafficStudy(options: TrafficOptions): Promise<void> {
  const { start: startSeconds, seed } = options
  const results = Object.entries(TRACES).flatMap(([trace, part]) =>
    Object.entries(APPLICATIONS).flatMap(([server, application]) => {
      const text = readFileSync(new URL(`../scaling/traces/${trace}.csv`, import.meta.url), 'utf8')
      const run = { trace: parseTrace(text, part), application, startSeconds, seed }
      return compareScalers(run).map(comparison => ({ trace, server, ...comparison }))
    }),
  )
  if (resolveOutputFormat(options) === 'json')
    return printJson({ study: 'traffic', startSeconds, seed, results })
  const rows = results.map(({ trace, server, hpa, lateShare, meanReplicas, turnsPerHour }) => [
    trace,
    server,
    hpa === undefined ? 'Muster' : `HPA ${Math.round(hpa.target * 100)} %, ${hpa.downSeconds} s`,
    (lateShare * 100).toFixed(2),
    meanReplicas.toFixed(1),
    turnsPerHour.toFixed(0),
  ])
  print(`A replica starts in ${startSeconds} s. Late: more than 1 s, or failed. Seed ${seed}\n`)
  print(formatTable([['trace', 'server', 'rule', 'late %', 'mean replicas', 'turns/h'], ...rows]))
}
