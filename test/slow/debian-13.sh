#!/bin/sh
# sh test/slow/debian-13.sh        (npm run test:slow -- debian-13)
#
# Runs the journey on hosts with Debian 13. Needs to be root.
SITE_DEBIAN=trixie exec sh "$(dirname "$0")/../system/journey.sh"
