/**
 * `muster demo`: a balancer and its servers under load on one machine, to watch, or to test with
 * `--check`.
 */
import { systemClock } from '../../src/base/index.ts'
import { type CommandSpec, option } from '../../src/cli/options/command-spec.ts'
import { GUARD_FLAG, runGuard } from '../harness/leftovers.ts'
import { demoOptions, type TypedOptions } from './options.ts'

export const command: CommandSpec = {
  options: [
    option('--check', 'add, stop and kill servers without a terminal, then print a table'),
    option('--template <NAME>', "HAProxy's template: slots, named or classic (default: slots)"),
    option(
      '--engine <NAME>',
      'who gossips: muster, or a real serf agent beside each agent (default: muster)',
    ),
    option('--seconds <N>', 'length of the check, 35 to 3600 (default: 60)'),
    option('--rate <N>', 'requests per second, 1 to 5000 (default: 50, with --check 600)'),
    option(`${GUARD_FLAG} <RUN_AND_DIRECTORY...>`, 'clean up after another demo').hideHelp(),
  ],
  notes: `Keys: a adds a server, s stops one, k kills one (kill -9), q quits. -o json needs --check.

Exit status: 0 if the demo ended normally. With --check, also no request may be lost or doubled, and traffic must follow each
change of the servers. 1 otherwise; 2 wrong usage; 130 interrupted.`,
  examples: ['muster demo --check --seconds 90 -o json'],
  connection: 'none',
  async run(typed: TypedOptions & { readonly guard?: readonly string[] }) {
    const [run, directory] = typed.guard ?? []
    if (run !== undefined && directory !== undefined) return await runGuard(run, directory, systemClock)
    const options = demoOptions(typed)
    process.exitCode = await (await import('./run.ts')).runDemo(options)
  },
}
