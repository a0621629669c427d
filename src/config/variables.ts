import { isRecord } from './settings.ts'
import type { Path } from './text-file.ts'

export type Variables = Readonly<Record<string, string | undefined>>

const REFERENCE = /\$(?:\$|([A-Za-z_]\w*)|\{([A-Za-z_]\w*)(?:(:?[-?])([^{}]*))?\}|\{)/g

/**
 * Replaces `$NAME`, `${NAME}`, `${NAME:-default}`, `${NAME-default}`, `${NAME:?message}` and `$$` in
 * all strings and keys of a value, as Compose does. Unlike in Compose, an empty variable without a
 * default is an error, because CI systems pass an empty string for a missing secret.
 * @param report Called with each problem. `unset` is the variable's name if the only problem is that
 *   the variable isn't set.
 * @param onValue Called with each variable value that is substituted.
 */
export function substituteVariables(
  value: unknown,
  path: Path,
  variables: Variables,
  report: (path: Path, message: string, unset?: string) => void,
  onValue: (value: string) => void = () => undefined,
): unknown {
  const substituteChild = (child: unknown, key: PropertyKey) =>
    substituteVariables(child, [...path, key], variables, report, onValue)
  if (Array.isArray(value)) return value.map(substituteChild)
  if (isRecord(value))
    return Object.fromEntries(
      Object.entries(value).map(([key, child]) => [
        substituteChild(key, key),
        substituteChild(child, key),
      ]),
    )
  if (typeof value !== 'string') return value
  return value.replace(
    REFERENCE,
    (whole, bare?: string, braced?: string, operator = '', operand = '') => {
      const name = bare ?? braced
      if (whole === '$$') return '$'
      const variableValue = variables[name ?? '']
      if (variableValue) onValue(variableValue)
      // Node has already replaced any invalid UTF-8 bytes with U+FFFD, so the hosts would receive a
      // corrupted value.
      if (variableValue?.includes('\uFFFD'))
        report(
          path,
          `the environment variable ${name} is not valid UTF-8; encode it, for example with base64`,
        )
      if (variableValue || (variableValue === '' && ['-', '?'].includes(operator))) return variableValue
      if (operator.endsWith('-')) return operand
      const problem = `the environment variable ${name} is ${variableValue === undefined ? 'not set' : 'empty'}${operand && `: ${operand}`}`
      const advice =
        variableValue === ''
          ? `Give it a value, or write \${${name}:-} if it may be empty`
          : `${name ? 'Set it in .env.muster or in your environment. ' : ''}For a literal $, write $$`
      report(
        path,
        `${name === undefined ? 'write ${NAME} or ${NAME:-default}' : problem}. ${advice}`,
        variableValue === undefined && operator === '' ? name : undefined,
      )
      return ''
    },
  )
}
