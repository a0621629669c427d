/** Checks that imported files are where the application will look for them. */
import { BASH, joinNames } from '../../../base/tools/index.ts'
import { type AppDirectory, runConfined } from './app-directory.ts'

/**
 * A script that succeeds if `/files` has one of the paths in its arguments. If they are one directory
 * further down, as in an archive with a top directory, it first moves that directory's contents up. The
 * files that macOS adds to archives don't count as a second entry. Otherwise it prints some names.
 */
const FIND_PATHS = String.raw`set -eu; shopt -s dotglob nullglob; cd /files
  has_path() { for path in "${'${@:2}'}"; do [ ! -e "$1/$path" ] || return 0; done; return 1; }
  ! has_path . "$@" || exit 0
  entries=(); for name in *; do case $name in ._* | .DS_Store | __MACOSX) ;; *) entries+=("$name") ;; esac; done
  top=./${'${entries[0]-}'}
  if [ ${'${#entries[@]}'} = 1 ] && [ ! -L "$top" ] && has_path "$top" "$@"; then
    outer=$(mktemp -d ./XXXXXXXX); mv -T "$top" "$outer/top"
    find "$outer/top" -mindepth 1 -maxdepth 1 -exec mv -t . {} +
    exec rmdir "$outer/top" "$outer"
  fi
  printf '%q ' "${'${entries[@]:0:10}'}" >&2; exit 1`

/**
 * @param expected the paths, relative to the volume, of which the import must contain at least one
 * @throws if it contains none of them, because the application would then start with empty data
 */
export async function requireImportedPaths(
  files: AppDirectory,
  expected: readonly string[],
  signal: AbortSignal,
): Promise<void> {
  if (expected.length === 0) return
  await runConfined([...BASH, '-c', FIND_PATHS, 'import', ...expected], {
    write: { '/files': files },
    failure: `the application looks for ${joinNames(expected)}, but the import only contains:`,
    signal,
  })
}
