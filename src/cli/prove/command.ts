/**
 * `muster prove` sends requests to a site while a command or scenario runs, and reports what happened
 * to each request.
 */
import { type CommandSpec, listOption, option, splitAtDoubleDash } from '../options/command-spec.ts'
import { EXIT } from '../output/exit.ts'
import { printMessage } from '../output/output.ts'
import { KINDS } from '../../load/index.ts'
import {
  type ProveCommand,
  RATE_MAX,
  parseProveCommand,
  SCENARIOS,
  SOCKET_VARIABLE,
  NOTIFICATIONS,
} from './options.ts'

export const command: CommandSpec = {
  options: [
    option(
      '--url <URL>',
      'the http or https URL to test; any status from 200 to 399 counts as a good response',
    ),
    option(
      '--rate <N>',
      `requests per second for each kind of request, 1 to ${RATE_MAX} (default: 50, or 25 in scenarios)`,
    ),
    option(
      '--kinds <LIST>',
      `the kinds of requests to send, from ${KINDS.join(',')} (default: close,keep-alive, or all in scenarios)`,
    ),
    option(
      '--duration <T>',
      'how long to run a scenario, or a test that has no COMMAND (default: 60s)',
    ),
    option(
      '--timeout <T>',
      'count a request as lost if it gets no response within this time (default: 15s)',
    ),
    listOption(
      '--ledger <FILE|URL>',
      'the request IDs that a server executed, as a file or as http://SERVER/.muster/ledger (see the muster/ledger library); needed to detect POSTs that ran twice',
    ),
    option('--ws-path <PATH>', 'path for WebSockets (default: /ws)'),
    option('--ws-life <T>', 'maximum lifetime of a WebSocket connection (default: 10s)'),
    option('--server-header <H>', "response header with the server's name (default: x-backend-name)"),
    option('--echo', "count a response as good only if it contains the request's ID"),
    option('--insecure', 'accept any certificate'),
    option('--tail <T>', 'how long to keep sending requests after COMMAND exits (default: 2s)'),
    option(
      '--seed <N>',
      'for scenarios: repeat the sequence of actions from an earlier run that used this seed',
    ),
    option(
      '--template <NAME>',
      'for scenarios: the HAProxy template, either "slots" (built in) or "file" (a typical custom template)',
    ),
  ],
  choices: [...SCENARIOS, ...NOTIFICATIONS],
  notes: `muster prove --url URL [options] -- COMMAND …   send requests to a site while COMMAND runs
muster prove --url URL --duration 60s           only send requests
muster prove SCENARIO [options]                 start a sandbox on this machine, and run one of these scenarios:
                                                ${SCENARIOS.join(', ')}
muster prove mark NAME                          in COMMAND: start a new act, which gets its own row in the table
muster prove kill-begins [SERVER]               in COMMAND: run this before you kill or freeze SERVER
muster prove kill-ends [SERVER]                 in COMMAND: run this once SERVER is gone, or is running again

Requests are sent at a fixed rate, whether or not earlier ones were answered. The kinds are: close (a new connection
for each request), keep-alive, post (with an ID in ?id= and x-ledger-id), browser (a POST that is sent again if its connection
closes without a response, as browsers do), upload (the same with a 32 KiB body, on connections that are often idle), http2 (such
POSTs over HTTP/2, with and without a body), and websocket (messages that are echoed).

  lost      a request without a good response
  doubled   a POST that ran twice according to the servers' ledgers, or a message that was echoed twice
  unknown   a POST or WebSocket message that was in flight when a server was killed or frozen, and must not be retried

If a request cannot be sent because too many are in flight, it does not count as lost, but the result is "not proved".
In that case, use a lower --rate.

With -o json, the output of COMMAND goes to standard error.
COMMAND can also write lines such as "mark NAME" to the unix socket named by ${SOCKET_VARIABLE}. Each line is answered with "ok" or an error.

Exit status: 0 if COMMAND succeeded, all requests were sent, none was lost or doubled, and all unknown ones were in flight
during a kill or freeze. Otherwise 1, or 2 for a usage error, or 130 if the run was interrupted (the results so far are printed).
See docs/guides/proving.md`,
  examples: [
    'muster prove --url http://10.0.0.1/ --kinds close,keep-alive,post --ledger /srv/executed -- ./deploy.sh',
    'muster prove churn --duration 10m --seed 7',
  ],
  connection: 'none',
  async run(typed, _args, parsed) {
    const { args, program } = splitAtDoubleDash(parsed)
    if (parsed.args.length === 0 && Object.keys(typed).length === 0) parsed.help()
    process.exitCode = await runProve(parseProveCommand(typed, args, program))
  },
}

/**
 * Runs `muster prove` in the mode that the command line selected.
 * @returns the exit code
 */
async function runProve(proof: ProveCommand): Promise<number> {
  if (proof.kind === 'tell') return await notifyParentProve(proof.words)
  const interrupted = new AbortController()
  const onSignal = () => interrupted.abort(new Error('interrupted'))
  const signals = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const
  for (const name of signals) process.on(name, onSignal)
  try {
    if (proof.kind === 'run')
      return await (await import('./run.ts')).runProveAgainstSite(proof, interrupted.signal)
    return await (await import('./scenario.ts')).runScenario(proof, interrupted.signal)
  } finally {
    for (const name of signals) process.off(name, onSignal)
  }
}

/**
 * Sends a notification such as `mark NAME` from the user's script to the `muster prove` process that
 * started the script. If the script wasn't started by `muster prove`, this prints a notice and
 * succeeds, so that the script continues.
 */
async function notifyParentProve(words: readonly string[]): Promise<number> {
  const path = process.env[SOCKET_VARIABLE]
  if (path === undefined || path === '') {
    printMessage(
      `"${words.join(' ')}" was ignored, because ${SOCKET_VARIABLE} is not set: this script was not started by muster prove`,
    )
    return EXIT.ok
  }
  await (await import('./marks.ts')).sendToProveSocket(path, words)
  return EXIT.ok
}
