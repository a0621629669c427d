/** Makes the build commands with which mise installs the languages that apt does not have. Pure. */
import { DOWNLOADS_CACHE, downloadFolderOf, MISE, RUNTIMES_FOLDER } from '../file/runtimes.ts'
import { shell } from '../../base/tools/index.ts'
import { pathsOf } from '../../replicas/applications/schema.ts'
import type { ApplicationSpec } from '../file/file.ts'
import type { BuildCommand } from './release.ts'

const MISE_SETTINGS = {
  MISE_NO_CONFIG: '1',
  MISE_USE_VERSIONS_HOST_TRACK: 'false',
  MISE_DISABLE_UPDATE_WARNING: 'true',
  MISE_DISABLE_HINTS: '*',
  MISE_PYTHON_COMPILE: 'false',
  // mise cannot compile Ruby without this repository. With MISE_RUBY_COMPILE, it would run its newest code to list versions.
  MISE_RUBY_BUILD_REPO: '/nonexistent',
}

/** These run before the application's own commands, outside of its code, and without its variables. */
export function downloadCommandsOf(
  { name, downloads = {} }: ApplicationSpec,
  stateDir: string,
): BuildCommand[] {
  const { current } = pathsOf(stateDir, name)
  return Object.entries(downloads).map(([language, version]) => {
    const [folder, cache] = [
      downloadFolderOf(language, current),
      `${current}/home/${DOWNLOADS_CACHE}/${language}`,
    ]
    // The builds of mise's default vendor get fixes for only six months.
    const tool = `${language}@${language === 'java' ? 'temurin-' : ''}${version}`
    const lines = [
      'set -e',
      shell`mise=${`${RUNTIMES_FOLDER}/${MISE}/.bin/mise`} folder=${folder} cache=${cache}`,
      'rm -rf "$folder" "$cache.new"',
      'mkdir -p "$folder"',
      '[ ! -d "$cache" ] || exec cp -aT "$cache" "$folder"',
      // mise would choose by this host's CPU, and another host may have an older one.
      'export MISE_PYTHON_PRECOMPILED_ARCH="$(uname -m)"',
      // `install-into` crashes if it cannot read the list of versions.
      shell`version=$("$mise" latest ${tool})`,
      `[ -n "$version" ] || { echo 'mise cannot find this version'; exit 1; }`,
      // An installation notes its path, so the cache gets the copy.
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
