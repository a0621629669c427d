import * as z from 'zod'
import { isSecretSetting, mayContainSecret } from '../base/tools/index.ts'
import { HIDDEN_PROBLEM, type ConfigProblem, PROBLEMS_SHOWN } from './problems.ts'
import { findSchemasAt } from './schema-walk.ts'
import type { Path, SettingsSource } from './text-file.ts'
import { adviseOnKey } from './unknown-key.ts'

/**
 * Validates a document, such as `muster.yaml`, against a schema. The result has a `value` only if the
 * document is valid.
 * @param ignoresConflicts If true, conflicts between settings aren't reported, because another source
 *   may resolve them.
 */
export function checkAgainstSchema<T extends z.ZodType>(
  schema: T,
  source: SettingsSource,
  ignoresConflicts = false,
): { value?: z.output<T>; problems: readonly ConfigProblem[] } {
  if (source.problems.length > 0) return { problems: source.problems }
  const result = schema.safeParse(source.value)
  if (result.success) return { value: result.data, problems: [] }
  const issues = result.error.issues.filter(issue => !ignoresConflicts || !isConflict(issue))
  return { problems: issues.flatMap(issue => toProblems(issue, [], { ...source, schema })) }
}

/** Returns true if the issue was created by `conflict` in `base/tools/schema.ts`. */
function isConflict(issue: Issue): boolean {
  return issue.code === 'custom' && issue.params?.['isConflict'] === true
}

type SourceWithSchema = SettingsSource & { readonly schema: z.ZodType }
type Issue = z.core.$ZodIssue

function toProblems(issue: Issue, parent: Path, source: SourceWithSchema): ConfigProblem[] {
  const path = [...parent, ...issue.path]
  if (issue.code === 'unrecognized_keys')
    return issue.keys.map((key, i) =>
      i < PROBLEMS_SHOWN ? describeUnknownKey(key, path, source) : HIDDEN_PROBLEM,
    )
  if (issue.code === 'invalid_union') {
    // The setting accepts several types, and each type reports its own errors. Only show the errors for
    // the type that matches what the user wrote.
    const chosen = issue.errors.find(issues => issues.length > 0 && !issues.some(isWrongType))
    if (chosen !== undefined) return chosen.flatMap(inner => toProblems(inner, path, source))
  }
  if (issue.code === 'invalid_key') return [describeInvalidName(issue, path, source)]
  return [{ path: path.join('.'), ...describeIssue(issue, path, source) }]
}

function describeIssue(issue: Issue, path: Path, source: SettingsSource): Omit<ConfigProblem, 'path'> {
  let value: unknown = source.value
  for (const key of path) value = (value as Record<PropertyKey, unknown> | undefined)?.[key]
  const parent = path.slice(0, -1)
  const messageWith = (text: string) => ({
    message: `${formatPath(path, source)}: ${text}`,
    ...source.place(path),
  })
  if (isConflict(issue)) return messageWith(issue.message)
  if (value === undefined)
    return {
      message: `${formatPath(parent, source)}: "${String(path.at(-1))}" is missing`,
      ...source.place(parent),
    }
  if (value === null && issue.code === 'invalid_type')
    return messageWith('is empty; add settings, or delete the key')
  const isSecret = isSecretSetting(path.join('.')) || mayContainSecret(JSON.stringify(value))
  const isQuoted = issue.message.includes('"')
  return messageWith(
    isSecret || isQuoted ? issue.message : `${issue.message}, not ${toTruncatedJson(value)}`,
  )
}

/**
 * Returns true if the issue is about the type of the value itself, rather than something nested inside
 * it.
 */
function isWrongType(issue: Issue): boolean {
  return issue.path.length === 0 && (issue.code === 'invalid_type' || issue.code === 'invalid_value')
}

/**
 * Maps keys that users may know from other tools or versions to Muster's names for the same settings.
 * These keys are spelled too differently for the "did you mean" search to find them. For example,
 * `release` comes from Procfiles and `replicas` from Compose.
 */
const SYNONYMS = new Map([
  ['release', 'pre_deploy'],
  ['release_timeout', 'pre_deploy_timeout'],
  ['replicas', 'scale'],
  ['visitor_limits', 'client_limits'],
])

function describeUnknownKey(key: string, path: Path, source: SourceWithSchema): ConfigProblem {
  const objects = findSchemasAt(source.schema, path).filter(schema => schema instanceof z.ZodObject)
  const known = objects.flatMap(({ shape }) => Object.keys(shape))
  const place = source.place(path, key)
  const inside = path.length === 0 ? '' : ` in ${formatPath(path, source)}`
  const { hint, detail } = adviseOnKey(SYNONYMS.get(key) ?? key, known)
  const details = [...(place?.details ?? []), detail]
  const message = `unknown key "${key}"${inside}${hint}`
  return { path: [...path, key].join('.'), message, ...place, details }
}

/** Returns the problem for an invalid name that the user chose, such as a service name. */
function describeInvalidName(
  issue: z.core.$ZodIssueInvalidKey,
  path: Path,
  source: SettingsSource,
): ConfigProblem {
  const key = String(path.at(-1) ?? '')
  const rule = issue.issues[0]?.message ?? 'not allowed here'
  const text =
    key === '' ? 'a key is empty; write KEY=VALUE' : `"${key}" is not allowed as a name: ${rule}`
  const parent = path.slice(0, -1)
  return {
    path: path.join('.'),
    message: `${formatPath(parent, source)}: ${text}`,
    ...source.place(parent, key),
  }
}

function formatPath(path: Path, { toWrittenPath }: SettingsSource): string {
  return path.length === 0 ? 'the file' : (toWrittenPath?.(path) ?? path).join('.')
}

function toTruncatedJson(value: unknown): string {
  const text = JSON.stringify(value) ?? typeof value
  return text.length > 60 ? `${text.slice(0, 57)}…` : text
}
