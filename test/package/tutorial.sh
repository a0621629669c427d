#!/bin/sh
# sh test/package/tutorial.sh        (npm run test:slow -- tutorial)
#
# Types the commands of docs/tutorial/README.md on the machines of deploy.sh, and compares their output with the page.
# Needs to be root.
set -eu
cd "$(dirname "$0")/../.."

# The laptop's user may be unable to read this repository, so the script travels in the command.
script=$(awk -f test/package/tutorial.awk docs/tutorial/README.md)
exec sh test/package/deploy.sh -- "$script"
