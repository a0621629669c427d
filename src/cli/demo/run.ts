import { constants, setPriority } from 'node:os'
import { Scope, systemClock, systemRandom } from '../../base/tools/index.ts'
import { type LoadGenerator, startLoad } from '../../load/index.ts'
import { describeFailure } from '../prove/report.ts'
import { buildActsJson, formatActTable, listCheckFailures } from './act-table.ts'
import { performActs } from './check.ts'
import { showLiveView } from './live.ts'
import { CHECK_RATE_MIN, type DemoOptions } from './options.ts'
import { runDemoStory } from './story.ts'
import { EXIT } from '../output/exit.ts'
import { print, printJson } from '../output/output.ts'
import { type Sandbox, startSandbox } from '../../sandbox/index.ts'

/** The number of servers at the start. */
const SERVERS = 3

const clock = systemClock

/**
 * Runs `muster demo`, and returns its exit status. By then, every process that it started has exited,
 * even after Ctrl-C.
 */
export async function runDemo(options: DemoOptions): Promise<number> {
  const interrupted = new AbortController()
  const onSignal = () => interrupted.abort(new Error('interrupted'))
  const signals = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const
  for (const name of signals) process.on(name, onSignal)
  try {
    return await runDemoInSandbox(options, interrupted.signal)
  } catch (failure) {
    if (!interrupted.signal.aborted) throw failure
    return 130
  } finally {
    for (const name of signals) process.off(name, onSignal)
  }
}

async function runDemoInSandbox(options: DemoOptions, signal: AbortSignal): Promise<number> {
  await using scope = new Scope()
  if (!options.check && !options.keys)
    return await runDemoStory({ scope, clock, random: systemRandom }, signal)
  const { template } = options
  const sandbox = await startSandbox(
    { template, servers: SERVERS },
    { scope, clock, random: systemRandom, say },
    signal,
  )
  const banner = formatBanner(sandbox)
  say(banner)
  const load = scope.use(
    startLoad(
      {
        url: sandbox.site,
        ratePerSecond: options.ratePerSecond,
        serverHeader: 'x-backend-name',
        echo: true,
      },
      { clock, random: systemRandom },
      signal,
    ),
  )
  if (options.check) return await runCheck(sandbox, load, options, signal)
  await showLiveView({ sandbox, load, clock, banner }, signal)
  return EXIT.ok
}

async function runCheck(
  sandbox: Sandbox,
  load: LoadGenerator,
  options: DemoOptions,
  signal: AbortSignal,
): Promise<number> {
  raisePriority()
  const { version = 'unknown' } = (await sandbox.balancerAgent.status()).balancer?.haproxy ?? {}
  const { seconds, ratePerSecond, template } = options
  const settings = `template ${template}, HAProxy ${version}`
  say(`checking for ${seconds} s at ${ratePerSecond} requests a second, ${settings}`)
  const startedAtMs = clock.nowMs()
  const acts = await performActs({ sandbox, load, clock, say }, options, signal)
  const ranForMs = clock.nowMs() - startedAtMs
  await load.stop()
  load.reconcileWithLedgers(sandbox.readExecutedRequestIds())
  const stats = load.stats()
  const failureReasons = listCheckFailures(acts, stats, {
    template: options.template,
    ranForMs,
    rateMin: CHECK_RATE_MIN,
  })
  if (options.output === 'json') printJson(buildActsJson(acts, stats, failureReasons))
  else print(formatActTable(acts, stats))
  for (const failure of stats.failures) say(describeFailure(failure))
  for (const objection of failureReasons) say(`failed: ${objection}`)
  if (failureReasons.length > 0) say(`--- balancer\n${sandbox.readLogTail('balancer', 30)}`)
  else
    say(
      `passed: ${stats.sent} requests, ${stats.posts} of them POSTs; ${stats.unknown} with an unknown outcome because their server was killed`,
    )
  return failureReasons.length === 0 ? EXIT.ok : EXIT.failed
}

/**
 * Raises this process's scheduling priority, because it runs the simulated clients of
 * `muster demo --check`. Real clients run on other machines, so load on this machine shouldn't slow the
 * simulated ones down.
 */
function raisePriority(): void {
  try {
    setPriority(constants.priority.PRIORITY_HIGH)
  } catch {
    // Only root can raise the priority, so continue without it.
  }
}

function formatBanner(sandbox: Sandbox): string {
  const servers = sandbox.servers.map(
    ({ name, ip, port }) => `${name.padEnd(10)} http://${ip}:${port}/`,
  )
  return [`site       ${sandbox.site}`, `statistics ${sandbox.statsUrl}`, ...servers].join('\n')
}

function say(sentence: string): void {
  process.stderr.write(`${sentence}\n`)
}
