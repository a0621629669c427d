/**
 * `muster prove`: sends requests while something else runs, and reports the result of each
 * request.
 */
import { type CommandSpec, listOption, option, splitAtDashes } from '../options/command-spec.ts'
import { EXIT } from '../output/exit.ts'
import { printMessage } from '../output/output.ts'
import { KINDS } from '../../load/index.ts'
import { type ProveCommand, RATE_MAX, readProve, SCENARIOS, SOCKET_VARIABLE, WORDS } from './options.ts'

export const command: CommandSpec = {
  options: [
    option('--url <URL>', 'the site, http or https; a status from 200 to 399 is a good response'),
    option(
      '--rate <N>',
      `requests per second of each kind, 1 to ${RATE_MAX} (default: 50, scenarios 100)`,
    ),
    option('--kinds <LIST>', `some of ${KINDS.join(',')} (default: close,keep-alive, scenarios all)`),
    option(
      '--duration <T>',
      'how long to send requests without COMMAND, or to run a scenario (default: 60s)',
    ),
    option('--timeout <T>', 'a request without a response in this time is lost (default: 15s)'),
    listOption(
      '--ledger <FILE|URL>',
      'ids that servers have executed: a file, or http://SERVER/.muster/ledger (library muster/ledger); without it, POSTs that ran twice are not found',
    ),
    option('--ws-path <PATH>', 'path for WebSockets (default: /ws)'),
    option('--ws-life <T>', 'maximum life of a WebSocket (default: 10s)'),
    option('--server-header <H>', "response header with the server's name (default: x-backend-name)"),
    option('--echo', "a good response must contain the request's id"),
    option('--insecure', 'accept any certificate'),
    option('--tail <T>', 'how long to send requests after COMMAND (default: 2s)'),
    option('--seed <N>', 'scenarios: repeat the acts of a run with this seed'),
    option(
      '--template <NAME>',
      "scenarios: HAProxy's template: slots (built in), or file (a file as users have it)",
    ),
  ],
  choices: [...SCENARIOS, ...WORDS],
  notes: `muster prove --url URL [options] -- COMMAND …   send requests to a site while COMMAND runs
muster prove --url URL --duration 60s           only send requests
muster prove SCENARIO [options]                 start a sandbox on this machine, and disturb it:
                                                ${SCENARIOS.join(', ')}
muster prove mark NAME                          in COMMAND: start a new act, a row of the table
muster prove kill-begins [SERVER]               in COMMAND: call it before you kill or freeze SERVER
muster prove kill-ends [SERVER]                 in COMMAND: call it when SERVER is gone, or runs again

Requests are sent at a fixed rate, whether earlier ones are answered or not. There are five kinds: close (a new connection
for each request), keep-alive, post (with an id, as ?id= and x-ledger-id), browser (a POST that is sent again if its connection
closes without a response, as browsers do), and websocket (messages that are echoed).

  lost      a request without a good response
  doubled   a POST that ran twice, according to the servers' ledgers, or a message with two echoes
  unknown   a request in flight at a kill or freeze that must not be retried: a POST, or a WebSocket message to that server

A request that muster prove cannot send, because too many are in flight, is not lost. The run then ends with "not proved":
use a lower --rate.

With -o json, the output of COMMAND goes to standard error.
COMMAND can also use the unix socket in ${SOCKET_VARIABLE}: each line, such as "mark NAME", is answered with "ok" or an error.

Exit status: 0 if COMMAND succeeded, all requests were sent, none was lost or doubled, and all unknown ones were in flight
at a kill or freeze; 1 otherwise; 2 wrong usage; 130 interrupted, with the results so far. More: docs/guides/proving.md`,
  examples: [
    'muster prove --url http://10.0.0.1/ --kinds close,keep-alive,post --ledger /srv/executed -- ./deploy.sh',
    'muster prove churn --duration 10m --seed 7',
  ],
  connection: 'none',
  async run(typed, _args, parsed) {
    const { args, program } = splitAtDashes(parsed)
    if (parsed.args.length === 0 && Object.keys(typed).length === 0) parsed.help()
    process.exitCode = await runProve(readProve(typed, args, program))
  },
}

/** @returns the exit code */
async function runProve(proof: ProveCommand): Promise<number> {
  if (proof.kind === 'tell') return await tellProver(proof.words)
  const interrupted = new AbortController()
  const onSignal = () => interrupted.abort(new Error('interrupted'))
  const signals = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const
  for (const name of signals) process.on(name, onSignal)
  try {
    if (proof.kind === 'run')
      return await (await import('./run.ts')).runProof(proof, interrupted.signal)
    return await (await import('./scenario.ts')).runScenario(proof, interrupted.signal)
  } finally {
    for (const name of signals) process.off(name, onSignal)
  }
}

/** Tells `muster prove` what COMMAND does. Without a `muster prove`, COMMAND continues. */
async function tellProver(words: readonly string[]): Promise<number> {
  const path = process.env[SOCKET_VARIABLE]
  if (path === undefined || path === '') {
    printMessage(
      `"${words.join(' ')}" was ignored, because ${SOCKET_VARIABLE} is not set: this script was not started by muster prove`,
    )
    return EXIT.ok
  }
  await (await import('./marks.ts')).tellProver(path, words)
  return EXIT.ok
}
