#!/bin/sh
# sh test/slow/debian-13.sh        (npm run test:slow -- debian-13)
#
# Runs test/system/journey.sh on Debian 13 hosts. Requires root.
SITE_DEBIAN=trixie exec sh "$(dirname "$0")/../system/journey.sh"
