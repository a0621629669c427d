import { type AgentCommand, listOption, option } from './add-command.ts'
import { parseFormat } from './output/output.ts'

const FORMAT = option('--format <FORMAT>', "the same as -o; Serf's name for it").argParser(parseFormat)

/** The commands for the cluster. Most of them use Serf's RPC. */
export const CLUSTER_COMMANDS: readonly AgentCommand[] = [
  {
    usage: 'members',
    description: 'list the members of the ring',
    options: [
      option('--name <RE>', 'only members whose name matches this regular expression'),
      option('--status <RE>', 'only members with a matching status: alive, leaving, left, failed'),
      option('--role <RE>', 'deprecated: use --tag role=RE'),
      listOption('--tag <KEY=RE>', 'only members whose tag KEY matches'),
      option('--detailed', 'also show protocol versions'),
      option('--watch', 'continue until Ctrl-C, and show each change'),
      FORMAT,
    ],
    examples: ['muster members --status alive --tag role=backend -o json'],
    connection: 'rpc',
    run: async options => (await import('./commands/members.ts')).runMembers(options),
  },
  {
    usage: 'join <address...>',
    description: 'make the agent join a ring, through any of its members',
    options: [option('--replay', 'also receive old user events')],
    examples: ['muster join 10.0.0.2 10.0.0.3:7946'],
    connection: 'rpc',
    run: async (options, args) => (await import('./commands/join.ts')).runJoin(options, args),
  },
  {
    usage: 'leave',
    description: 'drain the services, leave the ring, and end the agent',
    options: [
      option('--force', 'leave even if too few servers remain; needs --reason'),
      option('--reason <TEXT>', 'the reason, for the journal'),
    ],
    notes: 'Exit status 4: the agent stays, because a pool would have too few servers or no balancer.',
    examples: ['muster leave --force --reason "the rack is moved"'],
    connection: 'rpc',
    run: async options => (await import('./commands/leave.ts')).runLeave(options),
  },
  {
    usage: 'force-leave <node>',
    description: 'mark a failed member as left',
    options: [option('--prune', 'remove it from the list of members')],
    examples: ['muster force-leave --prune web-7'],
    connection: 'rpc',
    run: async (options, [node = '']) =>
      (await import('./commands/force-leave.ts')).runForceLeave(options, node),
  },
  {
    usage: 'event <name> [payload]',
    description: 'send a user event to every member',
    options: [
      option('--coalesce <BOOL>', 'within 3 s, drop earlier events with the same name (default: true)'),
    ],
    examples: ['muster event --coalesce=false deploy v42'],
    connection: 'rpc',
    run: async (options, [name = '', payload]) =>
      (await import('./commands/event.ts')).runEvent(options, name, payload),
  },
  {
    usage: 'query <name> [payload]',
    description: 'send a query to the members, and print their answers',
    options: [
      listOption('--node <NAME>', 'a node to ask (default: all)'),
      listOption('--tag <KEY=RE>', 'only nodes whose tag matches'),
      option(
        '--timeout <DURATION>',
        'how long to wait (default: 3.2s, longer with 10 members or more)',
      ),
      option('--no-ack', 'do not ask for acks'),
      option('--relay-factor <N>', 'also send answers through N other members, 0 to 255 (default: 0)'),
      FORMAT,
    ],
    examples: ['muster query --timeout 2s --tag role=backend load -o json'],
    connection: 'rpc',
    run: async (options, [name = '', payload]) =>
      (await import('./commands/query.ts')).runQuery(options, name, payload),
  },
  {
    usage: 'monitor',
    description: "print the agent's log and the ring's events until Ctrl-C",
    options: [
      option('--log-level <LEVEL>', 'trace, debug, info, warn or err (default: info)'),
      // Each event has a number, its index. This option reads events from the HTTP API.
      option('--since <INDEX>', 'only events after an index, 0 (all) or "now" (new ones)'),
    ],
    examples: ['muster monitor --since 1763714087123000'],
    connection: 'rpc',
    run: async options => (await import('./commands/monitor.ts')).runMonitor(options),
  },
  {
    usage: 'tags',
    description: "print the agent's tags, or change them",
    options: [
      listOption('--set <KEY=VALUE>', 'set a tag'),
      listOption('--delete <KEY>', 'remove a tag'),
    ],
    examples: ['muster tags --set release=42 --delete canary'],
    connection: 'rpc',
    run: async options => (await import('./commands/tags.ts')).runTags(options),
  },
  {
    usage: 'keys',
    description: 'list or change the encryption keys of the ring',
    options: [
      option('--list', 'list the keys, and how many nodes have each of them'),
      option('--rotate', 'give all nodes a new key, which they save, and remove the old ones'),
      option('--install <KEY>', 'add a key on every node'),
      option('--use <KEY>', 'encrypt with this key, which all nodes must already have'),
      option('--remove <KEY>', 'remove a key that is no longer used to encrypt'),
    ],
    notes:
      'With - for KEY, the key comes from the standard input, where other users cannot see it. ' +
      '--rotate does not lock out a thief, who would get the new key, too: see docs/keys.md.',
    examples: ['muster keys --rotate', 'muster keys --install - <new.key'],
    connection: 'rpc',
    run: async options => (await import('./commands/keys.ts')).runKeys(options),
  },
  {
    usage: 'keygen',
    description: 'print a new key of 32 random bytes',
    options: [],
    examples: ['(umask 077; muster keygen >ring.key)'],
    connection: 'none',
    run: async options => (await import('./commands/keygen.ts')).runKeygen(options),
  },
  {
    usage: 'info',
    description: "print the agent's own statistics",
    options: [FORMAT],
    examples: ['muster info -o json'],
    connection: 'rpc',
    run: async options => (await import('./commands/info.ts')).runInfo(options),
  },
  {
    usage: 'rtt <node> [other]',
    description: 'estimate the round-trip time between two members, or between a member and the agent',
    options: [],
    examples: ['muster rtt web-1 web-2'],
    connection: 'rpc',
    run: async (options, args) => (await import('./commands/rtt.ts')).runRtt(options, args),
  },
  {
    usage: 'reachability',
    description: 'ask all alive members for an ack, and name those that do not answer',
    options: [option('--verbose', 'also name the members that answer')],
    examples: ['muster reachability --verbose'],
    connection: 'rpc',
    run: async options => (await import('./commands/reachability.ts')).runReachability(options),
  },
]
