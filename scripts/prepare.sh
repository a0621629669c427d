#!/bin/sh
# sh scripts/prepare.sh        (npm runs this as the package's `prepare` script)
#
# Builds Muster when npm packs this clone or installs Muster from it, as `npm pack` and `npm install -g git+URL` do.
set -eu
cd "$(dirname "$0")/.."

is_global() { [ "${npm_config_global:-}" = true ] || [ "${npm_config_location:-}" = global ]; }
# To install from a git URL, npm runs a second `npm install` in a temporary clone, with this variable set.
is_temporary_clone() { [ -n "${_PACOTE_NO_PREPARE_:-}" ]; }
is_this_clone() { [ "$(cd "$1" 2>/dev/null && pwd -P)" = "$(pwd -P)" ]; }

# npm also runs this script after it has installed a developer's dependencies. That must stay quick, and must succeed
# even if the source doesn't build.
case ${npm_command:-} in
  ci | install) if is_this_clone "${npm_config_local_prefix:-.}" && ! is_global && ! is_temporary_clone; then exit 0; fi ;;
esac

# In npm 11, the second `npm install` inherits --global, and so replaces the directory that the first one is about to
# fill with a symlink to the temporary clone. Put the directory back, or the installation is deleted with the clone.
installed=${npm_config_global_prefix:-}/lib/node_modules/muster
if is_temporary_clone && [ -L "$installed" ] && is_this_clone "$installed"; then
  rm "$installed"
  mkdir "$installed"
fi

# These options are meant for the package. The dependencies of the build have to be installed here all the same.
unset npm_config_global npm_config_location npm_config_dry_run
npm_config_ignore_scripts=true exec sh scripts/with-parts.sh install -- true
