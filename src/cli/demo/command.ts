/**
 * `muster demo` runs a load balancer and its servers under load on one machine. It either plays a
 * scripted scenario, lets the user control the servers from the keyboard (`--keys`), or runs as a test
 * (`--check`).
 */
import { systemClock } from '../../base/tools/index.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'
import { GUARD_FLAG, runCleanupGuard } from '../../sandbox/index.ts'
import { parseDemoOptions, type TypedOptions } from './options.ts'

export const command: CommandSpec = {
  options: [
    option(
      '--keys',
      'start three servers, then press "a" to add one, "s" to stop one, "k" to kill one, or "q" to quit',
    ),
    option('--check', 'add, stop and kill servers automatically, then print the results'),
    option('--template <NAME>', "HAProxy's template: slots, named or classic (default: slots)"),
    option('--seconds <N>', 'length of the check in seconds, 35 to 3600 (default: 60)'),
    option(
      '--rate <N>',
      'requests per second: 1 to 5000 with --keys (default: 50), 500 to 5000 with --check (default: 600)',
    ),
    option(`${GUARD_FLAG} <RUN_AND_DIRECTORY...>`, 'clean up after another demo').hideHelp(),
  ],
  notes: `Without options, the demo takes about 80 seconds. The traffic rises and replicas are added, a host is killed and its
replicas are replaced, and then the traffic falls and the extra replicas are stopped. In a terminal, the demo then keeps
running with its dashboard until you press Ctrl-C. --template and --rate need --keys or --check; --seconds and -o json need
--check.

Exit status: 0 if all of that happened and no request was lost or executed twice. With --check, the traffic must also follow
each server change. With --keys, it is 0 when you quit with q. Otherwise 1, or 2 for a usage error, or 130 if the demo was interrupted
before its verdict.`,
  examples: ['muster demo', 'muster demo --check --seconds 90 -o json'],
  connection: 'none',
  async run(typed: TypedOptions & { readonly guard?: readonly string[] }) {
    const [run, directory] = typed.guard ?? []
    if (run !== undefined && directory !== undefined)
      return await runCleanupGuard(run, directory, systemClock)
    const options = parseDemoOptions(typed)
    process.exitCode = await (await import('./run.ts')).runDemo(options)
  },
}
