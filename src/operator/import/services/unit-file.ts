/** Finds the lines of a unit as systemd does: with its drop-ins, and for an instance of a template. */
import { basename, dirname, resolve } from 'node:path'
import type { LineAccount, FileLine } from './account.ts'
import type { ImportHost, SourceFile } from '../imported.ts'

/** The directories in which systemd looks for units, the highest priority first. */
const UNIT_DIRECTORIES = [
  '/etc/systemd/system.control',
  '/run/systemd/system.control',
  '/run/systemd/transient',
  '/etc/systemd/system',
  '/run/systemd/system',
  '/run/systemd/generator',
  '/usr/local/lib/systemd/system',
  '/lib/systemd/system',
  '/usr/lib/systemd/system',
]

export interface UnitFile {
  readonly path: string
  /** `shard` in `shard@eu.service`. */
  readonly prefix: string
  /** The instance name: `eu` in `shard@eu.service`. Empty for a template. Undefined for a plain unit. */
  readonly instance: string | undefined
  /** The directories that can hold the unit's drop-ins, sockets and timers. */
  readonly directories: readonly string[]
  /** The paths of the unit, its template and its drop-ins. An empty drop-in counts, because it hides others. */
  readonly sources: readonly string[]
  readonly lines: readonly FileLine[]
}

/** A unit that is being read. */
export interface Unit extends UnitFile {
  readonly account: LineAccount
  readonly host: ImportHost
  /**
   * Expands specifiers such as `%i`.
   * @throws Refusal
   */
  readonly expand: (text: string) => string
  /** Takes all lines with these keys in `[Service]`. @returns the last one, which counts */
  readonly last: (...keys: string[]) => FileLine | undefined
  /**
   * Takes all lines with this key in `[Service]`. A line with an empty value resets the list.
   * @returns the lines after the last reset
   */
  readonly list: (key: string) => FileLine[]
}

/**
 * Reads a unit with its drop-ins. The text can also be the output of `systemctl cat`, which already
 * includes the drop-ins.
 */
export function readUnitFile(file: SourceFile, host: ImportHost): UnitFile {
  const isPrinted = !file.path.endsWith('.service')
  const name = basename(
    isPrinted ? (/^# (\/\S+\.service)$/m.exec(file.text)?.[1] ?? file.path) : file.path,
  )
  const { prefix, instance: given } = partsOf(name)
  const own = resolve(dirname(file.path))
  const directories = isPrinted ? [] : UNIT_DIRECTORIES.includes(own) ? UNIT_DIRECTORIES : [own]
  const linked = partsOf(basename(host.realPath(file.path))).prefix // the path may be an alias
  const read = (instance: string | undefined) => {
    const names = [...new Set([linked, prefix].flatMap(known => dropInNames(known, instance)))]
    return [file, ...dropIns([...names, 'service'], directories, host)]
  }
  const instance =
    given === '' ? (read('').flatMap(linesOf).findLast(isDefaultInstance)?.value ?? '') : given
  const files = read(instance)
  const sources = [templateOf(file.path), ...files.map(({ path }) => path)]
  return { path: file.path, prefix, instance, directories, sources, lines: files.flatMap(linesOf) }
}

export function isDefaultInstance({ section, key }: FileLine): boolean {
  return section === 'Install' && key === 'DefaultInstance'
}

/** Returns the path of the template for the path of an instance. */
export function templateOf(path: string): string {
  return path.replace(/@[^/]+\.service$/, '@.service')
}

/** Returns the unit's name without `.service`. */
export function stemOf({ prefix, instance }: Pick<UnitFile, 'prefix' | 'instance'>): string {
  return instance === undefined ? prefix : `${prefix}@${instance}`
}

/**
 * Returns the value of each specifier, as systemd's system instance expands it. `%u` and `%h` refer to
 * root, even if the unit sets `User=`.
 */
export function specifiersOf(file: UnitFile, host: ImportHost): Record<string, string | undefined> {
  const { prefix, instance = '' } = file
  const last = prefix.replace(/.*-/, '')
  const ofName = { n: `${stemOf(file)}.service`, N: stemOf(file), p: prefix, i: instance, j: last }
  const plain = {
    P: unescaped(prefix),
    I: unescaped(instance),
    J: unescaped(last),
    f: `/${unescaped(instance || prefix)}`,
  }
  const ofHost = {
    H: host.name,
    l: host.name.split('.')[0],
    m: host.readFile('/etc/machine-id')?.trim(),
  }
  const places = {
    C: '/var/cache',
    E: '/etc',
    L: '/var/log',
    S: '/var/lib',
    t: '/run',
    T: '/tmp',
    V: '/var/tmp',
  }
  return { ...ofName, ...plain, ...ofHost, ...places, u: 'root', U: '0', g: 'root', G: '0', h: '/root' }
}

/** Undoes `systemd-escape`. */
function unescaped(name: string): string {
  const bytes = name
    .replaceAll('-', '/')
    .replace(/\\x([\da-f]{2})/gi, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16)))
  return Buffer.from(bytes, 'latin1').toString()
}

function partsOf(name: string): Pick<UnitFile, 'prefix' | 'instance'> {
  const [, prefix = 'app', instance] = /^(.+?)(?:@(.*))?\.service$/.exec(name) ?? []
  return { prefix, instance }
}

/**
 * Returns the names whose drop-ins apply to a unit. For `a-b@c.service`, these are itself, `a-b@.service`
 * and `a-.service`.
 */
function dropInNames(prefix: string, instance: string | undefined): string[] {
  const own = instance === undefined ? [prefix] : [`${prefix}@${instance}`, `${prefix}@`]
  const beginnings = [...prefix.matchAll(/-/g)].map(({ index }) => prefix.slice(0, index + 1))
  return [...own, ...beginnings.reverse()].map(name => `${name}.service`)
}

/**
 * Reads a unit's drop-ins, sorted by file name, which is the order in which they apply. If several
 * drop-ins have the same file name, only the one with the highest priority is read.
 */
function dropIns(
  names: readonly string[],
  directories: readonly string[],
  host: ImportHost,
): SourceFile[] {
  const foldersFor = (some: readonly string[]) =>
    directories.flatMap(directory => some.map(name => `${directory}/${name}.d`))
  const paths = new Map<string, string>()
  for (const folder of [...foldersFor(names.slice(0, -1)), ...foldersFor(names.slice(-1))])
    for (const name of host.listDirectory(folder) ?? [])
      if (/^[^.].*\.conf$/.test(name) && !paths.has(name)) paths.set(name, `${folder}/${name}`)
  const sorted = [...paths].sort(([a], [b]) => (a < b ? -1 : 1))
  return sorted.map(([, path]) => ({ path, text: host.readFile(path) ?? '' }))
}

function linesOf({ path, text }: SourceFile): FileLine[] {
  const joined: { line: number; text: string }[] = []
  let isContinued = false
  for (const [index, raw] of text
    .replace(/^\uFEFF/, '')
    .split(/\r\n?|\n/)
    .entries()) {
    if (/^[ \t]*[#;]/.test(raw)) continue
    const entry = (isContinued ? joined.pop() : undefined) ?? { line: index + 1, text: '' }
    isContinued = /(?<!\\)(\\\\)*\\$/.test(raw)
    joined.push({ line: entry.line, text: entry.text + (isContinued ? `${raw.slice(0, -1)} ` : raw) })
  }
  let section = ''
  return joined.flatMap(({ line, text: whole }) => {
    const content = trimmed(whole)
    const header = /^\[(.*)\]$/s.exec(content)?.[1]
    section = header ?? section
    if (content === '' || header !== undefined) return []
    const at = content.indexOf('=')
    return {
      path,
      line,
      section,
      key: trimmed(content.slice(0, Math.max(0, at))),
      value: trimmed(content.slice(at + 1)),
    }
  })
}

/**
 * Removes spaces and tabs at both ends. `trim` would also remove characters that systemd keeps, such as
 * U+00A0.
 */
function trimmed(text: string): string {
  return text.replace(/^[ \t]+|(?<![ \t])[ \t]+$/g, '')
}
