#!/bin/bash
# bash import-layout.sh root|entries NAMES [PATH…]
#
# Arranges an unpacked import in /files, under confine.sh. /current has the volume's current contents, if there are any.
# `root` means that the archive was made of a directory's contents, as with `tar -C DIRECTORY .`. NAMES, separated by
# slashes, are the names of a top directory that stands for the volume. At least one PATH must exist.
set -euo pipefail
shopt -s dotglob nullglob
kind=$1 names=$2
shift 2
cd /files

# macOS stores a file's attributes in a second file, which a database or an application would take for data.
rm -rf __MACOSX
find . -type f -name .DS_Store -delete
find . -type f -name '._*' -print0 | while IFS= read -r -d '' file; do
  [ "$(head -c 4 -- "$file" | od -An -tx1)" != ' 00 05 16 07' ] || rm -- "$file"
done

has_path() {
  for path in "${@:2}"; do [ ! -e "$1/$path" ] || return 0; done
  return 1
}
leave_out_top() {
  outer=$(mktemp -d ./XXXXXXXX)
  mv -T "./$top" "$outer/top"
  find "$outer/top" -mindepth 1 -maxdepth 1 -exec mv -t . {} +
  exec rmdir "$outer/top" "$outer"
}

entries=() top=
for name in *; do [[ $name = ._* ]] || entries+=("$name"); done
if [[ ${#entries[@]} = 1 && -d ${entries[0]} && ! -L ${entries[0]} ]]; then top=${entries[0]}; fi
if [ $# -gt 0 ]; then
  ! has_path . "$@" || exit 0
  [ -z "$top" ] || ! has_path "./$top" "$@" || leave_out_top
  printf 'it looks for:%s\nthe import only contains:%s\n' "$(printf ' %q' "$@")" "$(printf ' %q' "${entries[@]:0:10}")" >&2
  exit 1
fi
[[ -n $top && $kind = entries && ! -d /current/$top ]] || exit 0
[[ /$names/ != */"$top"/* ]] || leave_out_top
printf 'the archive only contains the directory %q, which may or may not belong in the volume. Unpack the archive, and import the directory whose contents the volume should have\n' "$top" >&2
exit 1
