#!/bin/sh
# sh test/package/tutorial.sh        (npm run test:slow -- tutorial)
#
# Runs the commands in docs/tutorial/README.md on the machines that deploy.sh boots, and compares their output with the
# page. Requires root.
set -eu
cd "$(dirname "$0")/../.."

# The laptop's user may not be able to read this repository, so pass the script's text as the command.
script=$(awk -f test/package/tutorial.awk docs/tutorial/README.md)
exec sh test/package/deploy.sh -- "$script"
