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
  /**
   * `plan --detailed-exitcode` found changes. Terraform uses exit code 2 for this, but Muster already
   * uses 2 for usage errors.
   */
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

/** Chooses the exit code based on the error's `code`. An unknown error results in exit code 1. */
export function chooseExitCode(thrown: unknown): number {
  const code = codeOf(thrown)
  if (USAGE_ERRORS.has(code) || isInvalidRequest(thrown)) return EXIT.usage
  if (['AGENT_UNREACHABLE', 'RPC_UNREACHABLE', 'NO_APPLICATION'].includes(code)) return EXIT.unreachable
  if (code === 'API_REFUSED') return EXIT.refused
  if (code === 'RPC_TIMED_OUT') return EXIT.timedOut
  return EXIT.failed
}

/**
 * Converts the way a program exited to an exit code, as a shell does. For a program that was killed by
 * a signal, this is 128 plus the signal's number.
 */
export function toShellExitCode(reason: NonNullable<Agent['failure']>): number {
  if (reason.code === 'killed') return 128 + (constants.signals[reason.signal as NodeJS.Signals] ?? 0)
  return reason.code === 'exited' ? (reason.status ?? EXIT.failed) : EXIT.failed
}

/**
 * Returns true if the agent responded that the request is invalid (HTTP status 400) or too long (414),
 * or that the configuration is invalid (422).
 */
function isInvalidRequest(thrown: unknown): boolean {
  const status = thrown instanceof Error && 'status' in thrown ? thrown.status : undefined
  return codeOf(thrown) === 'API_RESPONSE' && [400, 414, 422].includes(status as number)
}

/** Advice to append to errors whose messages don't say what to do, by error code. */
const HINTS: Readonly<Record<string, string>> = {
  RPC_AUTH: "pass the agent's RPC key with -rpc-auth or in SERF_RPC_AUTH",
  RPC_CLOSED:
    "either the agent exited, or the request was invalid (for example, it had a bad filter). See the agent's log",
}

/** Returns an error's message, followed by the advice from `HINTS` if there is any for its code. */
export function errorText(thrown: unknown): string {
  const hint = HINTS[codeOf(thrown)]
  const message = messageOf(thrown).trimEnd()
  return hint === undefined ? message : `${message}: ${hint}`
}

/** Prints an error with its secrets hidden, and sets the exit code. The process keeps running. */
export function reportCommandFailure(thrown: unknown): void {
  process.stderr.write(`muster: ${printableLines(hideSecrets(errorText(thrown)))}\n`)
  process.exitCode = chooseExitCode(thrown)
}

export function codeOf(thrown: unknown): string {
  return thrown instanceof Error && 'code' in thrown ? String(thrown.code) : ''
}
