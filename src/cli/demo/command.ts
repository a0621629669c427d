/**
 * `muster demo`: a balancer and its servers under load on one machine. It tells a story, or follows
 * the user's keys, or is a test.
 */
import { systemClock } from '../../base/tools/index.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'
import { GUARD_FLAG, runGuard } from '../../sandbox/index.ts'
import { demoOptions, type TypedOptions } from './options.ts'

export const command: CommandSpec = {
  options: [
    option('--keys', 'add (a), stop (s) and kill (k) three servers by hand, until q'),
    option('--check', 'add, stop and kill servers without a terminal, then print a table'),
    option('--template <NAME>', "HAProxy's template: slots, named or classic (default: slots)"),
    option('--seconds <N>', 'length of the check, 35 to 3600 (default: 60)'),
    option('--rate <N>', 'requests per second, 1 to 5000 (default: with --keys 50, with --check 600)'),
    option(`${GUARD_FLAG} <RUN_AND_DIRECTORY...>`, 'clean up after another demo').hideHelp(),
  ],
  notes: `Without options, the demo takes two minutes: the traffic rises, replicas are added, a host is killed and replaced, the
traffic falls, and replicas go. The other options need --keys or --check, and -o json needs --check.

Exit status: 0 if all of that happened, and no request was lost or doubled. With --check, traffic must follow each change of
the servers. With --keys, 0 after q. 1 otherwise; 2 wrong usage; 130 interrupted.`,
  examples: ['muster demo', 'muster demo --check --seconds 90 -o json'],
  connection: 'none',
  async run(typed: TypedOptions & { readonly guard?: readonly string[] }) {
    const [run, directory] = typed.guard ?? []
    if (run !== undefined && directory !== undefined) return await runGuard(run, directory, systemClock)
    const options = demoOptions(typed)
    process.exitCode = await (await import('./run.ts')).runDemo(options)
  },
}
