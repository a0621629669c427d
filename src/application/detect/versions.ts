/** Says which versions of Python, Ruby, PHP, Go or Node the code needs. */
import { posix } from 'node:path'
import minVersion from 'semver/ranges/min-version.js'
import validRange from 'semver/ranges/valid.js'
import { isContainer } from '../../replicas/applications/index.ts'
import type { ApplicationSpec } from '../file/file.ts'
import type { Project } from './project.ts'

/** The least version that a file asks for. */
export interface Minimum {
  readonly language: string
  /** Such as `3.12`. */
  readonly version: string
  readonly from: string
  /** True if the file only says what the developer has. An older version often works, too. */
  readonly isWish: boolean
}

interface Language {
  /** Matches a package that gives the language to an application. */
  readonly packages: RegExp
  /** A file, and a pattern whose group is the version. A text as the third item is the version if the pattern matches. */
  readonly needs: readonly (readonly [string, RegExp, string?])[]
  readonly wishes?: readonly string[]
  /** From this version on, the language downloads a newer one by itself. */
  readonly renewsFrom?: string
}

const LANGUAGES: Readonly<Record<string, Language>> = {
  Python: {
    packages: /^python3(-|$)/,
    needs: [
      ['pyproject.toml', /^(?:requires-)?python\s*=\s*["'][>=~^\s]*(\d+\.\d+)/m],
      ['requirements.txt', /^django\s*[>=~]=\s*6\./im, '3.12'],
    ],
    wishes: ['.python-version', 'runtime.txt'],
  },
  Ruby: {
    packages: /^ruby(-|$)/,
    needs: [
      ['Gemfile', /^ruby\s+["'][>=~\s]*(\d+\.\d+)/m],
      ['Gemfile.lock', /^ {4}railties \(8\./m, '3.2'],
    ],
    wishes: ['.ruby-version'],
  },
  PHP: {
    packages: /^php-/,
    needs: [['composer.json', /"php":\s*"[>=~^\s]*(\d+\.\d+)/]],
  },
  Go: {
    packages: /^golang(-go)?$/,
    needs: [['go.mod', /^go\s+(\d+\.\d+)/m]],
    renewsFrom: '1.21', // go.dev/doc/toolchain
  },
  Node: { packages: /^nodejs$/, needs: [] },
}

/** Lists what the files of a folder ask of the languages that `packages` gives. */
export function minimumsOf(folder: Project, packages: readonly string[]): Minimum[] {
  return Object.entries(LANGUAGES).flatMap(([language, { packages: pattern, needs, wishes = [] }]) => {
    if (!packages.some(name => pattern.test(name))) return []
    if (language === 'Node') return nodeMinimumOf(folder)
    const rules = [...needs, ...wishes.map(file => [file, /(\d+\.\d+)/] as const)] as Language['needs']
    return rules.flatMap(([file, rule, implied]) => {
      const match = rule.exec(folder.text(file))
      const [version, from] = [implied ?? match?.[1] ?? '', posix.join(folder.path, file)]
      return match === null ? [] : { language, version, from, isWish: wishes.includes(file) }
    })
  })
}

function nodeMinimumOf(folder: Project): Minimum[] {
  const { from = '', range = '' } = folder.nodeVersion() ?? {}
  const least = validRange(range) === null ? null : minVersion(range)
  const version = `${least?.major}.${least?.minor}`
  return least === null
    ? []
    : [{ language: 'Node', version, from, isWish: !from.endsWith('package.json') }]
}

/** True if a host can build the code. @param found the host's version, such as `1.19` */
export function fits(found: string, { language, version }: Minimum): boolean {
  return [version, LANGUAGES[language]?.renewsFrom ?? version].some(
    least => found.localeCompare(least, 'en', { numeric: true }) >= 0,
  )
}

/** Returns the folders of the code in which an application's processes run. */
export function processFoldersOf({ services }: ApplicationSpec, code: Project): Project[] {
  const working = services.filter(
    service => !isContainer(service) && (service.static === undefined || service.build !== undefined),
  )
  return [...new Set(working.map(({ settings }) => settings.cwd ?? '.'))].map(cwd => code.in(cwd))
}
