#!/bin/sh
# sh scripts/shellcheck.sh        (npm run test:system -- shellcheck)
#
# Runs ShellCheck on every shell script in this repository. Scripts are recognized by their .sh extension or their
# shebang.
set -eu
cd "$(dirname "$0")/.."

scripts=$({
  git grep --untracked -l '' -- '*.sh'
  git grep --untracked -InE '^#!.*[/ ](ba|da)?sh( |$)' | sed -n 's/:1:#!.*//p'
} | sort -u)
echo "$scripts" | xargs -d '\n' shellcheck "$@"
echo "muster: ShellCheck has passed $(echo "$scripts" | wc -l) scripts"
