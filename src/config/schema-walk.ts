import * as z from 'zod'
import { formatGoDuration } from '../base/tools/index.ts'
import { duration, pathSchemas } from '../base/tools/schema.ts'
import { isRecord } from './settings.ts'
import type { Path } from './text-file.ts'

/** Returns the schemas of the value at `path`: one for each type that is allowed there. */
export function findSchemasAt(schema: z.ZodType, path: readonly PropertyKey[]): z.ZodType[] {
  let schemas = unwrapSchema(schema)
  for (const key of path) schemas = schemas.flatMap(parent => findChildSchemas(parent, String(key)))
  return schemas
}

const WRAPPERS = [z.ZodOptional, z.ZodNullable, z.ZodPrefault, z.ZodDefault]

/**
 * Removes wrappers such as `optional` and `default` from a schema, and splits a union into its member
 * types.
 */
function unwrapSchema(schema: unknown): z.ZodType[] {
  if (schema instanceof z.ZodUnion) return schema.options.flatMap(unwrapSchema)
  if (schema instanceof z.ZodPipe) return unwrapSchema(schema.in)
  const isWrapper = WRAPPERS.some(wrapper => schema instanceof wrapper)
  return isWrapper ? unwrapSchema((schema as z.ZodOptional).unwrap()) : [schema as z.ZodType]
}

/** Returns the schemas of one key or item of an object, a map or a list. */
export function findChildSchemas(schema: z.ZodType, key: string): z.ZodType[] {
  if (schema instanceof z.ZodObject)
    return Object.hasOwn(schema.shape, key) ? unwrapSchema(schema.shape[key]) : []
  if (schema instanceof z.ZodRecord) return unwrapSchema(schema.valueType)
  return schema instanceof z.ZodArray ? unwrapSchema(schema.element) : []
}

type Change = (value: unknown, schemas: readonly z.ZodType[], at: Path) => unknown

/**
 * Returns a copy of `value` with `change` applied to every leaf, which is any value that is neither an
 * array nor an object.
 */
function mapLeaves(
  value: unknown,
  schemas: readonly z.ZodType[],
  change: Change,
  at: Path = [],
): unknown {
  const mapChild = (child: unknown, key: string | number) => {
    const childSchemas = schemas.flatMap(schema => findChildSchemas(schema, String(key)))
    return mapLeaves(child, childSchemas, change, [...at, key])
  }
  if (Array.isArray(value)) return value.map((child, index) => mapChild(child, index))
  if (!isRecord(value)) return change(value, schemas, at)
  return Object.fromEntries(Object.entries(value).map(([key, child]) => [key, mapChild(child, key)]))
}

/**
 * Returns the validated settings with their durations converted from milliseconds back to strings such
 * as `30s`.
 */
export function withDurationsAsText(settings: object, schema: z.ZodType): object {
  return mapLeaves(settings, unwrapSchema(schema), (value, schemas) =>
    typeof value === 'number' && schemas.includes(duration.in) ? formatGoDuration(value) : value,
  ) as object
}

/**
 * Resolves the relative paths in `value` against a base directory.
 * @param chooseDirectory Returns a different base directory for a particular setting, or undefined to use
 *   the default.
 */
export function resolvePaths(
  value: unknown,
  schemas: readonly z.ZodType[],
  directory: string,
  chooseDirectory: (setting: Path, isSecret: boolean) => string | undefined = () => undefined,
): unknown {
  return mapLeaves(value, schemas, (leaf, leafSchemas, setting) =>
    resolveIfPathSetting(
      leaf,
      leafSchemas,
      chooseDirectory(setting, findPathKind(leafSchemas)?.isSecret === true) ?? directory,
    ),
  )
}

/** A file system path, together with the setting that contains it. */
export interface NamedPath {
  readonly setting: Path
  readonly path: string
  readonly isSecret: boolean
}

/**
 * Lists the file system paths in the settings: the absolute paths, and the relative paths that
 * `resolvePaths` would resolve. For a volume, only the source path is listed.
 */
export function listSettingPaths(settings: unknown, schema: z.ZodType): NamedPath[] {
  const found: NamedPath[] = []
  mapLeaves(settings, unwrapSchema(schema), (leaf, schemas, setting) => {
    const kind = findPathKind(schemas)
    if (kind === undefined || !String(resolveIfPathSetting(leaf, schemas, '/')).startsWith('/')) return
    const suffixPattern = kind.isPath === true ? /$/ : kind.isPath === 'with-dot' ? /:.*/ : /\s.*/
    found.push({
      setting,
      path: String(leaf).replace(suffixPattern, ''),
      isSecret: kind.isSecret === true,
    })
  })
  return found
}

/**
 * Lists each setting that contains a command, together with the program that the command runs (its
 * first word).
 */
export function listProgramsInSettings(
  settings: unknown,
  schema: z.ZodType,
): { setting: string; program: string }[] {
  const found: { setting: string; program: string }[] = []
  mapLeaves(settings, unwrapSchema(schema), (leaf, schemas, setting) => {
    if (findPathKind(schemas)?.isPath === 'command')
      found.push({ setting: setting.join('.'), program: String(leaf).replace(/\s.*/, '') })
  })
  return found
}

function findPathKind(schemas: readonly z.ZodType[]) {
  return schemas.map(schema => pathSchemas.get(schema)).find(Boolean)
}

function resolveIfPathSetting(
  value: unknown,
  schemas: readonly z.ZodType[],
  directory: string,
): unknown {
  const kind = findPathKind(schemas)?.isPath
  if (typeof value !== 'string' || kind === undefined) return value
  if (kind === 'with-dot' && !value.startsWith('.')) return value
  if (kind === 'command' && !/^[\w.-]+(\/[\w.-]+)+(\s|$)/.test(value)) return value
  // `balancer.template` takes a path, or the name of a built-in template.
  const isBuiltIn = schemas.some(
    schema => schema instanceof z.ZodEnum && schema.safeParse(value).success,
  )
  return isBuiltIn ? value : resolvePath(directory, value)
}

/**
 * Resolves a relative path against a directory. HAProxy's special names, such as `@system-ca`, are
 * returned unchanged.
 */
export function resolvePath(directory: string, path: string): string {
  if (path === '' || path.startsWith('/') || path.startsWith('@')) return path
  return path === '.' ? directory : `${directory.replace(/\/$/, '')}/${path.replace(/^(?:\.\/)+/, '')}`
}
