/** Proposes which environment variables a service's build gets, so that changing the others needs no build. */
import type { Service } from './draft.ts'
import type { DetectedApp } from './plan.ts'

/** The prefixes of the variables that a tool puts into the files that it builds, by the tool's library. */
const PREFIXES: readonly (readonly [RegExp, string])[] = [
  [/^next$/, 'NEXT_PUBLIC_'],
  [/^nuxt$/, 'NUXT_'],
  [/^(astro|@sveltejs\/kit)$/, 'PUBLIC_'],
  [/^(vite|astro|nuxt|@sveltejs\/kit)$/, 'VITE_'],
  [/^react-scripts$/, 'REACT_APP_'],
  [/^@vue\/cli-service$/, 'VUE_APP_'],
  [/^gatsby$/, 'GATSBY_'],
  [/^laravel-mix$/, 'MIX_'],
]
/** Matches a command that installs or compiles without running the application or its configuration. */
const RUNS_NO_CODE =
  /^((npm|pnpm|yarn|bun|pip) (ci|install)|python3 -m venv|uv sync|go build|mvn .*-Dmaven\.test\.skip|touch|rm|rimraf|tsc|nest build)\b[^;|`]*$/
const TOOL_VARIABLE = /^(NODE_|NPM_|YARN_|PIP_|UV_|CGO_|GO[A-Z]+$)/
const INSTALL_SCRIPTS = ['preinstall', 'install', 'postinstall', 'prepare']

/**
 * Returns the `build_env` setting. A build that runs the application's code may read any variable, so it
 * gets all that exist now.
 * @param parts all parts of the repository that are built
 */
export function proposeBuildEnv(
  { build, env }: Service,
  parts: readonly DetectedApp[],
): string[] | undefined {
  if (typeof build !== 'string') return undefined
  const libraries = parts.flatMap(part => part.libraries)
  const prefixes = PREFIXES.flatMap(([tool, prefix]) =>
    libraries.some(name => tool.test(name)) ? prefix : [],
  )
  const mayReadAny = runsCode(build, parts)
  const names = Object.keys(env ?? {})
    .filter(name => mayReadAny || TOOL_VARIABLE.test(name))
    .filter(name => !prefixes.some(prefix => name.startsWith(prefix)))
  return [...names, ...prefixes.map(prefix => `${prefix}*`)]
}

function runsCode(build: string, parts: readonly DetectedApp[]): boolean {
  const scripts = parts
    .flatMap(({ project }) => [project, project.root])
    .map(({ manifest }) => manifest.scripts ?? {})
  const scriptsOf = (...names: string[]) =>
    scripts.flatMap(all => names.flatMap(name => all[name] ?? []))
  const commands = [build, ...scriptsOf(...INSTALL_SCRIPTS)]
    .flatMap(line => line.split('&&'))
    .flatMap(step =>
      /^\s*\w+ run build\s*$/.test(step) ? scriptsOf('prebuild', 'build', 'postbuild') : step,
    )
    .flatMap(line => line.split('&&'))
  return !commands.every(command => RUNS_NO_CODE.test(command.trim()))
}
