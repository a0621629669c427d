import { isDeepStrictEqual } from 'node:util'
import type * as z from 'zod'
import { HIDDEN_PROBLEM, type ConfigProblem, PROBLEMS_SHOWN } from './problems.ts'
import { isRecord, setAtPath, SERF_KEYS_WITHOUT_EFFECT, type Setting, SETTINGS } from './settings.ts'
import { respellSettings } from './spellings.ts'
import { EMPTY_SOURCE, parseYamlOrJson, type Path, type SettingsSource } from './text-file.ts'
import { adviseOnKey } from './unknown-key.ts'

/**
 * Parses the text of a `muster.yaml`, and respells its settings as `schemas` expect them. Never throws,
 * because errors are returned in `problems`.
 */
export function parseYamlSource(
  name: string,
  text: string,
  schemas: readonly z.ZodType[],
): SettingsSource {
  const file = parseYamlOrJson(name, text)
  const problems = [...file.problems]
  if (text.trim() === '')
    // An empty file is an error because it may have been truncated by a full disk.
    problems.push({
      path: '',
      where: name,
      message: "is empty. If you don't need any settings, write {}",
    })
  return { ...file, problems, value: respellSettings(file.value ?? {}, schemas) } // a file that contains only comments parses as null
}

/** Parses a Serf configuration file. As in Serf, keys are case-insensitive. */
export function parseSerfSource(name: string, text: string): SettingsSource {
  const json = extractFirstJsonValue(text)
  const file = parseYamlOrJson(name, json)
  const comment = json
    .split('\n')
    .findIndex(line => /(^|[\s,{])\/[/*]/.test(line.replace(/"(\\.|[^"\\])*("|$)/g, '""')))
  if (comment >= 0) {
    const message = 'JSON has no comments. Delete this one, or write the configuration in YAML'
    return { ...EMPTY_SOURCE, problems: [{ path: '', where: `${name}:${comment + 1}`, message }] }
  }
  const problems = [...file.problems]
  const warnings: string[] = []
  const settings: Record<string, unknown> = {}
  const keyByPath = new Map<string, string>()
  if (problems.length === 0 && !isRecord(file.value))
    problems.push({ path: '', where: name, message: 'is not a JSON object' })
  for (const [key, value] of Object.entries(isRecord(file.value) ? file.value : {})) {
    const lowerKey = key.toLowerCase()
    const setting = SETTINGS.find(({ serfKey }) => serfKey === lowerKey && serfKey !== '')
    if (setting !== undefined) {
      const [expected, isValid] = JSON_TYPES[setting.kind]
      if (!isValid(value))
        problems.push({ path: key, message: `${key} must be ${expected}`, ...file.place([key]) })
      else if (!isUnset(value)) {
        keyByPath.set(setting.path, key)
        setAtPath(settings, setting.path, setting.kind === 'role' ? { role: value } : value)
      }
    } else if (Object.hasOwn(SERF_KEYS_WITHOUT_EFFECT, lowerKey)) {
      const reason = SERF_KEYS_WITHOUT_EFFECT[lowerKey]
      if (reason !== undefined && !isUnset(value))
        warnings.push(`${name}: "${key}" has no effect: ${reason}`)
    } else if (problems.length < PROBLEMS_SHOWN) problems.push(describeUnknownSerfKey(key, file))
    else problems.push(HIDDEN_PROBLEM)
  }
  const place: SettingsSource['place'] = path => {
    // A setting from a Serf file has a path of one or two keys, such as `event_handlers` or
    // `cluster.bind`.
    const key = keyByPath.get(String(path[0])) ?? keyByPath.get(path.slice(0, 2).join('.'))
    return key === undefined ? undefined : file.place([key])
  }
  return { value: settings, place, problems, warnings }
}

/**
 * Matches the settings whose lists are concatenated from all sources. HashiCorp's Serf does this for
 * the join lists and event handlers. Muster also does it for routes, TLS hosts and certificates, so
 * that each site can have its own file. For any other list, the last source wins.
 */
const JOINED_LIST =
  /^(cluster\.(retry_)?join|event_handlers|balancer\.frontends\.[^.]+\.(routes|tls\.(hosts|certificates)))$/

export function isConcatenatedListSetting(path: string): boolean {
  return JOINED_LIST.test(path)
}

/**
 * Merges several sources of settings into one. Later sources override earlier ones, and maps are merged
 * key by key.
 */
export function mergeSources(sources: readonly SettingsSource[]): SettingsSource {
  return {
    value: sources.reduce<unknown>((merged, { value }) => mergeValues(merged, value, ''), {}),
    place: (path, wrongKey) => {
      const item = locateJoinedListItem(sources, path)
      if (item !== undefined) return item.source.place(item.path, wrongKey)
      // Find the last source that has this path. If no source has it, try the parent's path.
      let searched = wrongKey === undefined ? path : [...path, wrongKey]
      for (; searched.length > 0; searched = searched.slice(0, -1))
        for (const source of sources.toReversed()) {
          const place = source.place(searched)
          if (place !== undefined) return place
        }
      return undefined
    },
    problems: sources.flatMap(source => source.problems),
    warnings: sources.flatMap(source => source.warnings),
  }
}

/** Returns a warning for each list that loses items because a later file replaces it. */
export function describeReplacedLists(files: readonly SettingsSource[]): string[] {
  return files.flatMap((file, index) => {
    const earlier = mergeSources(files.slice(0, index))
    return findListsThatLoseItems(earlier.value, file.value, []).map(
      path =>
        `${file.place(path)?.where}: ${path.join('.')} replaces the list in ${earlier.place(path)?.where}. To keep both, combine them into one list`,
    )
  })
}

function findListsThatLoseItems(before: unknown, after: unknown, path: Path): Path[] {
  if (isRecord(before) && isRecord(after))
    return Object.keys(after).flatMap(key =>
      findListsThatLoseItems(before[key], after[key], [...path, key]),
    )
  if (![before, after].some(Array.isArray) || JOINED_LIST.test(path.join('.'))) return []
  const isKept = (item: unknown) => toItems(after).some(other => isDeepStrictEqual(other, item))
  return toItems(before).every(isKept) ? [] : [path]
}

/**
 * Finds the source that contributed an item of a concatenated list (see `JOINED_LIST`), and the item's
 * path within that source.
 */
function locateJoinedListItem(sources: readonly SettingsSource[], path: Path) {
  const at = path.findIndex((_, length) => JOINED_LIST.test(path.slice(0, length).join('.')))
  if (at < 0) return undefined
  let index = Number(path[at])
  for (const source of sources) {
    let list = source.value
    for (const key of path.slice(0, at)) list = isRecord(list) ? list[String(key)] : undefined
    if (index < toItems(list).length) return { source, path: path.with(at, index) }
    index -= toItems(list).length
  }
  return undefined
}

/** Returns the items of a list. A single value is treated as a list with one item. */
function toItems(list: unknown): unknown[] {
  return [list ?? []].flat()
}

function mergeValues(before: unknown, after: unknown, path: string): unknown {
  if (JOINED_LIST.test(path) && before !== undefined) return [...toItems(before), ...toItems(after)]
  if (!isRecord(before)) return after
  if (!isRecord(after)) return after ?? before // an empty section is null and changes nothing
  const merged: Record<string, unknown> = { ...before }
  for (const [key, value] of Object.entries(after))
    merged[key] = mergeValues(merged[key], value, path === '' ? key : `${path}.${key}`)
  return merged
}

/** Returns true if Serf treats this value as not set. */
function isUnset(value: unknown): boolean {
  return value === '' || value === false || (typeof value === 'number' && value <= 0)
}

/** Returns the text up to the end of its first JSON value, because Serf ignores the rest. */
function extractFirstJsonValue(text: string): string {
  let depth = 0
  let quoted = false
  for (let i = 0; i < text.length; i++) {
    const char = text[i]
    if (quoted && char === '\\') i++
    else if (char === '"') quoted = !quoted
    else if (!quoted && (char === '{' || char === '[')) depth++
    else if (!quoted && (char === '}' || char === ']') && --depth === 0) return text.slice(0, i + 1)
  }
  return text
}

const isString = (value: unknown) => typeof value === 'string'
const isBoolean = (value: unknown) => typeof value === 'boolean'

/**
 * For each kind of setting, the name of its JSON type for error messages, and a function that checks a
 * value's type.
 */
const JSON_TYPES: Readonly<Record<Setting['kind'], readonly [string, (value: unknown) => boolean]>> = {
  text: ['a string', isString],
  role: ['a string', isString],
  number: ['a number', value => typeof value === 'number'],
  boolean: ['true or false', isBoolean],
  inverted: ['true or false', isBoolean],
  list: ['a list of strings', value => Array.isArray(value) && value.every(isString)],
  tags: [
    'a map of strings to strings',
    value => isRecord(value) && Object.values(value).every(isString),
  ],
}

function describeUnknownSerfKey(key: string, file: SettingsSource): ConfigProblem {
  const usedKeys = SETTINGS.map(({ serfKey }) => serfKey).filter(serfKey => serfKey !== '')
  const known = [...new Set([...usedKeys, ...Object.keys(SERF_KEYS_WITHOUT_EFFECT)])].sort()
  const place = file.place([], key)
  const { hint, detail } = adviseOnKey(key.toLowerCase(), known)
  const details = [...(place?.details ?? []), detail]
  return {
    path: key,
    message: `unknown key "${key}"${hint}`,
    ...place,
    details,
  }
}
