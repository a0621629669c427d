/**
 * Creates the build commands that use mise to install the languages that apt doesn't provide. This file
 * does no I/O.
 */
import {
  DOWNLOADS_CACHE,
  resolveDownloadDirectory,
  MISE,
  RUNTIMES_DIRECTORY,
} from '../file/runtimes.ts'
import { shell } from '../../base/tools/index.ts'
import { applicationPaths } from '../../replicas/applications/schema.ts'
import type { ApplicationSpec } from '../file/file.ts'
import type { BuildCommand } from './release.ts'

const MISE_SETTINGS = {
  MISE_NO_CONFIG: '1',
  MISE_USE_VERSIONS_HOST_TRACK: 'false',
  MISE_DISABLE_UPDATE_WARNING: 'true',
  MISE_DISABLE_HINTS: '*',
  MISE_PYTHON_COMPILE: 'false',
  // Stop mise from compiling Ruby by pointing it at a ruby-build repository that doesn't exist. With
  // `MISE_RUBY_COMPILE` instead, mise would still run the newest ruby-build code to list the versions.
  MISE_RUBY_BUILD_REPO: '/nonexistent',
}

/**
 * Returns a build command for each language that mise installs. These commands run before the
 * application's build commands, outside its code directory and without its environment variables.
 */
export function createDownloadCommands(
  { name, downloads = {} }: ApplicationSpec,
  stateDir: string,
): BuildCommand[] {
  const { current } = applicationPaths(stateDir, name)
  return Object.entries(downloads).map(([language, version]) => {
    const directory = resolveDownloadDirectory(language, current)
    const cache = `${current}/home/${DOWNLOADS_CACHE}/${language}`
    // Use Temurin for Java, because the builds from mise's default vendor only get fixes for six
    // months.
    const tool = `${language}@${language === 'java' ? 'temurin-' : ''}${version}`
    const lines = [
      'set -e',
      shell`mise=${`${RUNTIMES_DIRECTORY}/${MISE}/.bin/mise`} folder=${directory} cache=${cache}`,
      'rm -rf "$folder" "$cache.new"',
      'mkdir -p "$folder"',
      '[ ! -d "$cache" ] || exec cp -aT "$cache" "$folder"',
      // By default, mise picks a Python build for this host's CPU, but the release may also run on a
      // host with an older CPU.
      'export MISE_PYTHON_PRECOMPILED_ARCH="$(uname -m)"',
      // Resolve the version first, because `install-into` crashes if it cannot read the list of
      // versions.
      shell`version=$("$mise" latest ${tool})`,
      `[ -n "$version" ] || { echo 'mise cannot find this version'; exit 1; }`,
      // The installed files contain the path of their own directory, so install into the final
      // directory and then copy the result to the cache.
      shell`"$mise" install-into ${language}@"$version" "$folder"`,
      'cp -a "$folder" "$cache.new"',
      'sync -f "$cache.new"',
      'mv "$cache.new" "$cache"',
    ]
    return {
      command: lines.join('\n'),
      cwd: '/',
      env: MISE_SETTINGS,
      failure: `mise could not install ${language} ${version}. Try again, or choose another version in "runtimes". Alternatively, use a Dockerfile, which can install any version`,
    }
  })
}
