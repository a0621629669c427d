import { type AgentCommand, listOption, option } from './add-command.ts'
import type { DrainOptions } from './commands/drain.ts'
import type { RestartOptions } from './commands/restart.ts'

const DIFF_OPTION = option('--diff', "also show how HAProxy's file changes, like diff -u")
const TIME_EXAMPLES = '10m (ago), 12:03:07 (today), yesterday, 2026-11-21T12:03:07'

const KEY_OPTIONS = [
  option(
    '--key-file <FILE>',
    'has the ring key and, for a balancer, the balancer key; -: standard input',
  ),
  option('--key <KEY>', 'the ring key itself, which other users of this host can see in ps'),
]

/** The commands that use the agent's HTTP API, or no agent. */
export const API_COMMANDS: readonly AgentCommand[] = [
  {
    usage: 'init',
    description: 'set up this host: write its configuration, and start the agent',
    options: [
      option('--balancer', 'this host takes the requests, and sends them to the applications'),
      listOption(
        '--domain <NAME>',
        "the balancer gets a certificate for this name from Let's Encrypt, and serves HTTPS",
      ),
      option('--run <COMMAND>', 'the command that starts the application'),
      option('--dir <DIR>', 'the directory of the application (default: the current one)'),
      option(
        '--port <PORT>',
        'the port of the application (default: 3000); auto: it reads the variable PORT',
      ),
      option('--pool <NAME>', 'the pool of the balancers that gets this server (default: web)'),
      option(
        '--ready <PATH>',
        'a page that answers 200 when the application works (default: /); tcp: the port is enough',
      ),
      option(
        '--ready-host <NAME>',
        'the Host header for that page (default: the first --domain, else the address)',
      ),
      option('--ready-timeout <TIME>', 'the time that the application needs to start (default: 60s)'),
      option(
        '--user <USER>',
        'the user that runs the application (default: the owner of its directory)',
      ),
      listOption('--join <ADDRESS>', 'a host that runs Muster already'),
      ...KEY_OPTIONS,
      option('--name <NAME>', "this host's name in the ring (default: the host's name)"),
      option('--bind <ADDRESS>', "this host's address for the other hosts"),
      option('--listen <ADDRESS>', 'where the balancer takes requests (default: :80)'),
      option(
        '--protocol <NAME>',
        'h2: the balancer speaks HTTP/2 to the applications, as gRPC needs (default: h1)',
      ),
      option('--force', 'begin anew, although this host has a configuration'),
    ],
    notes:
      'Without --balancer and --run, it asks. At the end it prints the commands for the next hosts.',
    examples: [
      'muster init --balancer --domain example.org',
      "muster init --run 'node app.js' --dir /srv/app --join 10.0.0.1 --key-file ring.key",
    ],
    connection: 'none',
    run: async options => (await import('./commands/init.ts')).runInit(options),
  },
  {
    usage: 'status',
    description: 'show services, pools and servers, with the reason for each state',
    options: [],
    examples: ['muster status -o json'],
    connection: 'api',
    run: async options => (await import('./commands/status.ts')).runStatus(options),
  },
  {
    usage: 'dashboard',
    description: 'print a link to the page of this balancer; it works once',
    options: [
      option('--view', 'a link for a screen that may only read, for 30 days'),
      option('--metrics', 'a lasting key for Prometheus, with the lines for prometheus.yml'),
      option('--list', 'list the keys of this host'),
      option('--revoke <WHICH>', 'end the key with this id, the keys of this user, or all'),
    ],
    examples: ['muster dashboard', 'muster dashboard --revoke anna'],
    connection: 'api',
    run: async options => (await import('./commands/dashboard.ts')).runDashboard(options),
  },
  {
    usage: 'top',
    description: 'show live whether users are affected, the traffic, and what runs now',
    options: [],
    notes: 'q or Ctrl-C ends it. Without a terminal, it prints once.',
    examples: ['muster top'],
    connection: 'api',
    run: async options => (await import('./commands/top.ts')).runTop(options),
  },
  {
    usage: 'drain [server]',
    description: 'take a server out of traffic on every balancer, and wait for its open requests',
    options: [
      option('--pool <NAME>', 'only in this pool'),
      option('--list', 'list all drains; the same as muster drain without a server'),
      option('--undo', 'send traffic to the server again, on every balancer'),
      option('--timeout <DURATION>', 'how long to wait (default: 30s); the server stays drained'),
      option('--no-wait', 'do not wait'),
      option('--reason <TEXT>', 'the reason, for the journal and for --list'),
      option('--force', 'drain even if too few servers are left; needs --reason'),
    ],
    notes:
      'Exit status 0: no request is open. 1: somebody has undone the drain. ' +
      '4: refused, because too few servers would remain. 5: timed out.',
    examples: [
      'muster drain web-2 --reason "new disk" && ssh web-2 reboot',
      'muster drain --undo web-2',
    ],
    connection: 'api',
    run: async (options, [server]) =>
      (await import('./commands/drain.ts')).runDrain(options as DrainOptions, server),
  },
  {
    usage: 'restart <service>',
    description: 'replace the running instance of a service, and wait until it takes traffic',
    options: [
      option('--on <HOST>', 'on another host of the ring'),
      option('--everywhere', 'on all hosts that run the service, one after the other'),
      option('--at-once <COUNT>', 'with --everywhere: this many hosts at a time, after the first'),
      option('--release', "first run the service's command release, as --everywhere does"),
      option('--no-release', 'with --everywhere: do not run it, for example to go back'),
      option('--stop', 'stop a running --everywhere: the current host finishes, and no other begins'),
      option('--no-wait', 'do not wait'),
    ],
    notes:
      'Open requests finish first. The last server of a pool waits until another one is back; to restart it ' +
      'anyway, run the command again.\n\n' +
      'With --everywhere, the first host that does not get ready ends the restart, and the others keep ' +
      'the old version.\n\nExit status 0: all are ready. 1: one is not.',
    examples: [
      'muster restart web',
      'muster restart web --on web-2',
      'muster restart web --everywhere',
    ],
    connection: 'api',
    run: async (options, [service = '']) =>
      (await import('./commands/restart.ts')).runRestart(options as RestartOptions, service),
  },
  {
    usage: 'doctor',
    description: 'say what is wrong, and what to do; exit status 1 if anything is wrong',
    options: [],
    examples: ['muster doctor'],
    connection: 'api',
    run: async options => (await import('./commands/doctor.ts')).runDoctor(options),
  },
  {
    usage: 'handover',
    description:
      'end the agent for an upgrade, without leaving the ring; services and HAProxy keep running',
    options: [],
    examples: ['muster handover && muster agent'],
    connection: 'api',
    run: async options => (await import('./commands/handover.ts')).runHandover(options),
  },
  {
    usage: 'history [name]',
    description: 'show what happened and why, or the pools at an earlier time',
    options: [
      option('--at <TIME>', `show the pools at this time: ${TIME_EXAMPLES}`),
      option('--since <TIME>', 'only records since this time'),
      option('--until <TIME>', 'only records until this time'),
      option('--kind <KINDS>', 'only some of member,service,receipt,command,guard,check,agent,harm'),
      option('-n, --number <COUNT>', 'only the newest records (default: 50, or 10000 with --since)'),
    ],
    notes: 'With a name, only records about this member, server, pool, service or address.',
    examples: ['muster history --at 12:03:07', 'muster history web-2 --since 10m'],
    connection: 'api',
    run: async (options, [name]) => (await import('./commands/history.ts')).runHistory(name, options),
  },
  {
    usage: 'logs [service]',
    description: 'show what services have written, also earlier instances and crashed ones',
    options: [
      option('-f, --follow', 'continue with new lines until Ctrl-C'),
      option('--since <TIME>', `only lines since this time: ${TIME_EXAMPLES}`),
      option(
        '-n, --number <COUNT>',
        'only the newest lines (default: all; without --since, 100 on a terminal and with -f)',
      ),
      option('--everywhere', 'the lines of all hosts, by time, with the name of the host'),
    ],
    notes:
      'Without a service, shows all services of this host. ' +
      'On a balancer, the service `access` is its access log: one line for each HTTP request.',
    examples: ['muster logs web -f', 'muster logs web --everywhere --since 10m', 'muster logs access'],
    connection: 'api',
    run: async (options, [service]) => (await import('./commands/logs.ts')).runLogs(service, options),
  },
  {
    usage: 'why [name]',
    description:
      'explain the state of a server, pool, service or this node: first the reason, then the facts',
    options: [],
    notes:
      'The name is a member, server, service, pool or address. Without a name, says what is wrong.\n\n' +
      'Exit status 0: all is well, or as an operator wanted it. ' +
      '1: something is wrong, or the name is unknown.',
    examples: ['muster why web-2', 'muster why 10.0.0.7:3000'],
    connection: 'api',
    run: async (options, [name]) => (await import('./commands/why.ts')).runWhy(name, options),
  },
  {
    usage: 'import <files...>',
    description: 'take over a haproxy.cfg, a systemd unit, a supervisord.conf or a Procfile',
    options: [
      option('-d, --dir <DIR>', 'where to write (default: /etc/muster as root, else here)'),
      listOption('--join <ADDRESS>', 'a host that runs Muster already'),
      ...KEY_OPTIONS,
      option('--pool <NAME>', 'the pool of the balancers that gets the services with a port'),
      option('--dry-run', 'print the new files, and write nothing'),
      option('--force', 'replace what is already there; the old files are kept as FILE.old'),
    ],
    notes:
      'Writes muster.yaml, and for a haproxy.cfg the template haproxy.cfg.hbs. ' +
      'Settings that muster.yaml already has stay.',
    examples: [
      'muster import /etc/haproxy/haproxy.cfg',
      'muster import /etc/systemd/system/shop.service --join 10.0.0.1 --key-file ring.key --pool web',
    ],
    connection: 'none',
    run: async (options, files) => (await import('./commands/import.ts')).runImport(files, options),
  },
  {
    usage: 'plan',
    description: 'show what muster apply would change, and how',
    options: [
      DIFF_OPTION,
      option('--detailed-exitcode', 'exit status 6 if there is something to change'),
    ],
    notes:
      'Exit status 0: the plan can be applied, or nothing would change. 2: the files are wrong. ' +
      '6: something would change (only with --detailed-exitcode).',
    examples: ['muster plan --diff'],
    connection: 'api',
    run: async options => (await import('./commands/plan.ts')).runPlan(options),
  },
  {
    usage: 'apply',
    description: 'apply the changed configuration files, either completely or not at all',
    options: [
      DIFF_OPTION,
      option('--dry-run', 'the same as muster plan'),
      option('--plan <ID>', 'apply only if the plan still has this id'),
      option('--reload', 'reload HAProxy even if nothing differs, for example after its upgrade'),
      option('--release', 'first run the command release of each service that gets a new instance'),
      option('--no-wait', 'do not wait until changed services are ready'),
    ],
    examples: ['muster plan', 'muster apply --plan 3f9c2a7d01be'],
    connection: 'api',
    run: async options => (await import('./commands/plan.ts')).runApply(options),
  },
  {
    usage: 'rollback [generation]',
    description: 'return to an earlier configuration of the balancer',
    options: [
      DIFF_OPTION,
      option('--list', 'list the earlier configurations'),
      option('--dry-run', 'only show what would change'),
    ],
    notes: 'The generation is the number of an earlier configuration. The default is the previous one.',
    examples: ['muster rollback --list', 'muster rollback 7'],
    connection: 'api',
    run: async (options, [generation]) =>
      (await import('./commands/plan.ts')).runRollback(options, generation),
  },
  {
    usage: 'template [name]',
    description: "print the built-in template of HAProxy's file, as a start for one of your own",
    options: [
      option('--data', 'print the values that templates can use, in this configuration'),
      option('-f, --config-file <FILE>', 'with --data: the configuration (default: as muster agent)'),
    ],
    notes: 'The name is slots (default) or named. Needs no running agent.',
    examples: ['muster template > haproxy.hbs', 'muster template --data -f muster.yaml'],
    connection: 'none',
    run: async (options, [name]) => (await import('./commands/template.ts')).runTemplate(options, name),
  },
]
