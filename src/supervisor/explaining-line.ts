import type { ServiceReason } from './reason.ts'

/** Matches `TypeError: …`, `panic: …`, `[emerg] …`, `FATAL: …` and so on, but not `0 errors`. */
const ERROR_NAME =
  /(?:[Ee]rror|[Ee]xception|[Ff]atal|panic|emerg|crit)(?: \[\w+\])?(?:[\])]|:(?!:))|(?:Error|Exception)$| panicked at |\b(?:ERROR|FATAL|CRITICAL|SEVERE)\b/
const FAILURE =
  /fail|cannot|can't|could not|unable|not found|no such|denied|refused|in use|invalid|missing|unknown/i
/** An IP address or a port, such as `localhost:5432`. */
const ADDRESS = /\b\d{1,3}(?:\.\d{1,3}){3}\b|:\d{4,5}\b/
/** A program gets these signals for its own faults. Others are sent by somebody else. */
const FAULT_SIGNAL = /^SIG(?:ABRT|BUS|FPE|ILL|SEGV|SYS|TRAP)$/

/**
 * Finds the line that explains best why a service failed. The last line is often only the end
 * of a trace, a version or advice.
 * @param lines the last output of the instance that failed
 * @returns an index in `lines`, or undefined if the output does not explain the failure
 */
export function explainingLine(lines: readonly string[], reason: ServiceReason): number | undefined {
  if (reason.code === 'killed' && !FAULT_SIGNAL.test(reason.signal)) return undefined
  const errors = lastErrors(lines)
  const index = errors.find(errorIndex => ADDRESS.test(lines[errorIndex] ?? '')) ?? errors[0]
  if (index !== undefined) {
    // In Rust, the message follows `thread 'main' panicked at src/main.rs:6:61:`.
    const isHeading = lines[index]?.endsWith(':') === true && index + 1 < lines.length
    return isHeading ? index + 1 : index
  }
  const hasFailed = reason.code !== 'exited' || (reason.status ?? 0) !== 0
  if (!hasFailed) return undefined
  return lastMatch(lines, FAILURE) ?? lastMatch(lines, /\S/)
}

/**
 * Returns the last error and those that belong to it, such as its causes. Only indented lines
 * are between them. The last one comes first.
 */
function lastErrors(lines: readonly string[]): number[] {
  const errors: number[] = []
  for (let index = lines.length - 1; index >= 0; index--) {
    const line = lines[index] ?? ''
    if (ERROR_NAME.test(line)) errors.push(index)
    else if (errors.length > 0 && /^\S/.test(line)) break
  }
  return errors
}

function lastMatch(lines: readonly string[], pattern: RegExp): number | undefined {
  const index = lines.findLastIndex(line => pattern.test(line))
  return index < 0 ? undefined : index
}
