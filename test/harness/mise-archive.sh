#!/bin/sh
# sh mise-archive.sh FOLDER LANGUAGE VERSION
#
# Creates FOLDER/LANGUAGE-VERSION.tar.gz for mise-stand-in.ts, unless it already exists.
set -eu
language=$2 version=$3 archive=$1/$2-$3.tar.gz
mkdir -p "$1"
exec 9>"$archive.lock"
flock 9
[ ! -e "$archive" ] || exit 0
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

conda() { micromamba create --yes --quiet --always-copy --prefix "$work/$1" --relocate-prefix /usr --override-channels --channel conda-forge "$2"; }

case $language in
go)
  cp -r "$(go mod download -json "golang.org/toolchain@v0.0.1-go$version.linux-amd64" | sed -n 's/.*"Dir": "\(.*\)",/\1/p')" go
  chmod -R u+w go
  chmod -R +x go/bin go/pkg/tool
  ;;
java)
  conda all "openjdk==$version"
  if [ -d all/lib/jvm ]; then cp -rL all/lib/jvm java; else mv all java; fi
  ;;
python)
  conda python "python==$version"
  find python/bin ! -type d ! -name 'python*' -delete
  ;;
ruby)
  conda ruby "ruby=${version%.*}"
  sed -i 's|[^" =]*x86_64-conda[a-z0-9_]*-linux-gnu-||g' ruby/lib/ruby/*/*/rbconfig.rb # Use the host's compiler.
  # conda-forge has only some patch releases, and Bundler requires an exact match, so make this Ruby
  # report the requested version.
  sed -i "2i Object.send(:remove_const, :RUBY_VERSION); RUBY_VERSION = '$version'" ruby/lib/ruby/*/rubygems.rb
  ;;
esac
rm -rf "$language/share/terminfo" "$language/share/ri" "$language/share/man" "$language/conda-meta"
tar -I 'gzip -1' -cf "$archive.new" "$language"
mv "$archive.new" "$archive"
