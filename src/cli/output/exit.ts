import { constants } from 'node:os'
import type { Agent } from '../../agent/index.ts'
import { hideSecrets, messageOf, printableLines } from '../../base/tools/index.ts'

export const EXIT = {
  ok: 0,
  failed: 1,
  usage: 2,
  unreachable: 3,
  refused: 4,
  timedOut: 5,
  /** `plan --detailed-exitcode` found changes. Terraform uses 2, which is `usage` here. */
  changes: 6,
} as const

/** Codes of errors that the user must correct in the command line or the configuration. */
const USAGE_ERRORS: ReadonlySet<string> = new Set([
  'CONFIG_INVALID',
  'CLI_USAGE',
  'SERF_TAGS_TOO_LARGE',
  'API_LISTEN',
  'BALANCER_CONFIG',
  'BALANCER_TEMPLATE',
  'BALANCER_BIND',
  'BALANCER_CONFIG_REFUSED',
])

/** Chooses the exit status by the `code` of the error. An unknown error gives 1. */
export function exitCodeOf(thrown: unknown): number {
  const code = codeOf(thrown)
  if (USAGE_ERRORS.has(code) || isInvalidRequest(thrown)) return EXIT.usage
  if (code === 'AGENT_UNREACHABLE' || code === 'RPC_UNREACHABLE') return EXIT.unreachable
  if (code === 'API_REFUSED') return EXIT.refused
  if (code === 'RPC_TIMED_OUT') return EXIT.timedOut
  return EXIT.failed
}

/** Returns the exit status of a program as a shell does. After a signal, that is 128 plus its number. */
export function statusAfter(reason: NonNullable<Agent['failure']>): number {
  if (reason.code === 'killed') return 128 + (constants.signals[reason.signal as NodeJS.Signals] ?? 0)
  return reason.code === 'exited' ? (reason.status ?? EXIT.failed) : EXIT.failed
}

/**
 * True if the agent has answered that the request is invalid (HTTP status 400) or too long (414),
 * or that the configuration is wrong (422).
 */
function isInvalidRequest(thrown: unknown): boolean {
  const status = thrown instanceof Error && 'status' in thrown ? thrown.status : undefined
  return codeOf(thrown) === 'API_RESPONSE' && [400, 414, 422].includes(status as number)
}

/** Advice for errors whose own messages contain no advice. */
const HINTS: Readonly<Record<string, string>> = {
  RPC_AUTH: "pass the agent's RPC key with -rpc-auth or in SERF_RPC_AUTH",
  RPC_CLOSED:
    "either the agent exited, or the request was invalid (for example, it had a bad filter). See the agent's log",
}

/** Returns the message of an error, with advice if the message has none. */
export function errorText(thrown: unknown): string {
  const hint = HINTS[codeOf(thrown)]
  const message = messageOf(thrown).trimEnd()
  return hint === undefined ? message : `${message}: ${hint}`
}

/** Prints an error without secrets, and sets the exit status. Does not end the process. */
export function fail(thrown: unknown): void {
  process.stderr.write(`muster: ${printableLines(hideSecrets(errorText(thrown)))}\n`)
  process.exitCode = exitCodeOf(thrown)
}

function codeOf(thrown: unknown): string {
  return thrown instanceof Error && 'code' in thrown ? String(thrown.code) : ''
}
