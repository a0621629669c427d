/**
 * Reports a build's progress to the load balancers, so that the dashboard can show it. The report comes
 * from the user's machine because only that machine sees all the builds and knows all the secrets to
 * mask.
 */
import { randomUUID } from 'node:crypto'
import { messageOf, shorten } from '../../base/tools/index.ts'
import { BUILD_LINES_MAX, type BuildProgress } from '../../replicas/applications/schema.ts'
import { callHost, type CommandContext } from './work.ts'

const REPORT_INTERVAL_MS = 2_000
const REPORT_TIMEOUT_MS = 5_000

/**
 * Runs `build`, and sends its progress to the load balancers while it runs. A load balancer that
 * doesn't respond has no effect on the build's result.
 * @throws The error that `build` throws.
 */
export async function runWithBuildProgress(
  about: Pick<BuildProgress, 'commit' | 'subject' | 'user'>,
  balancers: readonly string[],
  work: CommandContext,
  build: (onLine: (line: string) => void) => Promise<void>,
): Promise<void> {
  const id = randomUUID()
  const sanitize = (text: string) => work.output.sanitize(text).split('\n')[0]?.slice(0, 200) ?? ''
  let lines: string[] = []
  const report = (outcome: BuildProgress['outcome'], reason?: string) => {
    const progress = { ...about, id, outcome, reason, lines: lines.map(sanitize) }
    const signal = AbortSignal.timeout(REPORT_TIMEOUT_MS)
    return Promise.allSettled(
      balancers.map(host => callHost(work, host, 'buildProgress', progress, { signal })),
    )
  }
  let lastReport = report('running')
  const timer = setInterval(() => void (lastReport = report('running')), REPORT_INTERVAL_MS)
  const finish = async (outcome: BuildProgress['outcome'], reason?: string) => {
    clearInterval(timer)
    await lastReport
    await report(outcome, reason)
  }
  try {
    await build(line => (lines = [...lines, line].filter(each => each.trim()).slice(-BUILD_LINES_MAX)))
  } catch (failure) {
    await finish(
      'failed',
      work.signal.aborted
        ? 'the build was interrupted'
        : shorten(sanitize(messageOf(failure)).replace(/:$/, ''), 120),
    )
    throw failure
  }
  await finish('complete')
}
