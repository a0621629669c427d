/** The sentences that say which data is missing from the traffic metrics. */
import { formatAge, joinNames } from '../../../base/tools/index.ts'

/** Something that the metrics of some balancers lack. */
export type MetricsLack = 'log-off' | 'log-unknown' | 'sampled' | 'unsaved'

export function lackText(lack: MetricsLack, balancers: readonly string[]): string {
  const names = joinNames(balancers)
  return {
    'log-off': `There are no response times and no paths from ${names}, because balancer.access_log is false.`,
    'log-unknown': `There are no response times and no paths from ${names}, because the template does not write Muster's access log. docs/reference/logs.md has the lines for it.`,
    sampled: `Response times and paths on ${names} come from a sample, because the agent could not read all of the access log. The numbers of all requests and of all failures are exact.`,
    unsaved: `The metrics cannot be saved on ${names}, so new ones are lost. Is the disk full?`,
  }[lack]
}

export function gapText(balancer: string, gapMs: number): string {
  return `For ${formatAge(gapMs)} of this time, ${balancer} has counted nothing, because its agent or HAProxy did not run.`
}
