/**
 * Decides whether each language runtime comes from apt or is downloaded, and compares its version with
 * the version that the code declares (docs/decisions/0078).
 */
import satisfies from 'semver/functions/satisfies.js'
import ltr from 'semver/ranges/ltr.js'
import subset from 'semver/ranges/subset.js'
import {
  type ApplicationSpec,
  type Declaration,
  intersectRanges,
  type LanguageName,
  MISE,
  chooseNearestVersionSeries,
  parseRuntimePackageName,
} from '../../application/index.ts'
import { isContainer } from '../../replicas/applications/index.ts'
import type { DeployIntent } from './facts.ts'
import type { Site } from './site.ts'
import type { RuleResults } from './steps.ts'

const APT_PACKAGES = {
  python: ['python3-venv'],
  ruby: ['ruby-dev', 'bundler'],
  go: ['golang-go'],
  java: ['default-jdk-headless'],
}
/**
 * Matches the entries of `packages` that install a language directly, rather than through `runtimes`.
 */
const LANGUAGE_PACKAGE_PATTERNS: Readonly<Partial<Record<LanguageName, RegExp>>> = {
  python: /^python3(-|$)/,
  ruby: /^ruby(-|$)/,
  php: /(^|-)php(-|$)/,
  go: /^golang(-go)?$/,
  node: /^nodejs$/,
}

/** Lists the languages for which the plan needs to know which version apt provides. */
export function listLanguagesToQuery(application: ApplicationSpec): string[] {
  return [
    ...Object.keys(APT_PACKAGES).filter(name => name in application.runtimes),
    ...Object.keys(LANGUAGE_PACKAGE_PATTERNS).filter(name =>
      isInstalledByPackages(name as LanguageName, application),
    ),
  ]
}

/**
 * Decides how to install each language in `runtimes`.
 * @returns the application, with the necessary packages and downloads added
 */
export function* planLanguages(
  site: Pick<Site, 'application' | 'hosts' | 'history'>,
  { source }: DeployIntent,
): RuleResults<ApplicationSpec> {
  const { application, history } = site
  const running = history.releases[0]?.origin
  yield* checkDeclaredVersions(site, source.declarations)
  const packages = [...application.packages]
  let downloads: ApplicationSpec['downloads']
  for (const language of ['python', 'ruby', 'go', 'java'] as const) {
    const written = application.runtimes[language]
    if (written === undefined) continue
    const needs = source.declarations.filter(each => each.language === language && !each.isPreference)
    const range = intersectRanges([written, ...needs.map(need => need.range)]) ?? written
    const unfit = listAptVersions(site, language).find(({ found }) => !satisfies(found, range))
    packages.push(...(unfit ? [MISE] : APT_PACKAGES[language]), 'ca-certificates')
    if (unfit === undefined) continue
    // Use the latest Go if the range allows it. A program inherits the vulnerabilities of the Go
    // version that compiled it, and every Go 1.x release can build older code.
    const isNewest = language === 'go' && satisfies('1.999.0', range)
    const version = isNewest ? 'latest' : chooseNearestVersionSeries(language, range, unfit.found)
    downloads = { ...downloads, [language]: version }
    if (running?.downloads?.[language] !== version)
      yield { code: 'language-downloaded', language, version, range, found: unfit.found }
  }
  const node = packages.find(name => parseRuntimePackageName(name)?.name === 'node')
  if (node !== undefined && !application.runtimes.node && !running?.packages.includes(node))
    yield { code: 'node-chosen', version: parseRuntimePackageName(node)?.version ?? '' }
  return { ...application, packages: [...new Set(packages)], downloads }
}

/**
 * Reports, for each language, the first conflict between a version that the code declares and the
 * version that would be installed.
 */
function* checkDeclaredVersions(
  site: Pick<Site, 'application' | 'hosts'>,
  declarations: readonly Declaration[],
): RuleResults {
  for (const language of new Set(declarations.map(each => each.language))) {
    const languageDeclarations = declarations.filter(each => each.language === language)
    const wanted = intersectRanges(languageDeclarations.map(({ range }) => range)) ?? ''
    const written = language === 'php' ? undefined : site.application.runtimes[language]
    if (written !== undefined) {
      const other = languageDeclarations.find(({ range, isPreference }) =>
        isPreference ? !subset(written, range) : !intersectRanges([written, range]),
      )
      if (other !== undefined)
        yield {
          code: other.isPreference ? 'runtime-differs' : 'runtime-unfit',
          ...other,
          written,
          wanted,
        }
    } else if (isInstalledByPackages(language, site.application)) {
      const unfit = listAptVersions(site, language).flatMap(({ host, found }) =>
        languageDeclarations.flatMap(each =>
          !found || satisfies(found, each.range) ? [] : { ...each, host, found },
        ),
      )
      const fatal = unfit.find(each => isFatalMismatch(each, each.found, site.application))
      if (fatal) yield { code: 'language-unfit', ...fatal, wanted }
      else if (unfit[0]) yield { code: 'language-differs', ...unfit[0], wanted }
    }
  }
}

/**
 * Returns true if the installed version is certain not to work. A version that is too new often works,
 * except that Composer refuses it. Go 1.21 and later are always acceptable, because they download a
 * newer toolchain when needed.
 */
function isFatalMismatch(
  { language, range, isPreference }: Declaration,
  found: string,
  { services }: ApplicationSpec,
): boolean {
  if (isPreference || (language === 'go' && satisfies(found, '>=1.21'))) return false
  const hasComposer = services.some(
    ({ build }) => typeof build === 'string' && /composer (?!.*--ignore-platform)/.test(build),
  )
  return ltr(found, range) || (language === 'php' && hasComposer)
}

function isInstalledByPackages(name: LanguageName, { runtimes, packages }: ApplicationSpec): boolean {
  return !(name in runtimes) && packages.some(each => LANGUAGE_PACKAGE_PATTERNS[name]?.test(each))
}

/**
 * Returns the version of a language that apt provides on each host that runs a process. `found` is
 * empty if apt doesn't have the language.
 */
function listAptVersions(
  { hosts, application }: Pick<Site, 'application' | 'hosts'>,
  language: LanguageName,
) {
  const used = application.services.flatMap(service => (isContainer(service) ? [] : service.hosts))
  return hosts
    .filter(({ destination }) => used.includes(destination))
    .map(({ label: host, system }) => ({ host, found: system.languages[language] ?? '' }))
}
