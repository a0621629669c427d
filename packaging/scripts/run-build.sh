#!/bin/sh
# Runs one build command. The lines before this text define `build` and `kill_leftovers`.

# Services get the CPU before a build. Linux shares it among control groups, then among sessions, and only then by nice.
{ echo 10 >/proc/self/autogroup; } 2>/dev/null
build
status=$?
kill_leftovers # a daemon of the build would keep the output open
exit $status
