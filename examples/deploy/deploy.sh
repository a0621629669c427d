#!/bin/sh
# Copies a new release to all hosts, switches to it, restarts the service host by host, and goes back if that fails.
# Copy this file into your project and change the settings. In muster.yaml, the service has `cwd: /srv/app/current`.
#
#   /srv/app/releases/20261221-101500     a release
#   /srv/app/current                      a link to the release in use
set -eu

hosts=${HOSTS:-'web-1 web-2'}   # reached by ssh, as a user who may write to $app and use muster
source=${SOURCE:-.}             # the built application
app=${APP:-/srv/app}
service=${SERVICE:-web}
keep=5                          # releases that stay on each host

release=$(date -u +%Y%m%d-%H%M%S)
first=${hosts%% *}

on() { # on HOST COMMAND
  ${SSH:-ssh} "$1" "$2"
}

# Replaces the link in one step, so that it always leads to a complete release.
switch() { # switch HOST RELEASE
  on "$1" "ln -sfn '$2' '$app/next' && mv -T '$app/next' '$app/current'"
}

for host in $hosts; do
  echo "copying to $host"
  tar -C "$source" -cf - . | on "$host" "mkdir -p '$app/releases/$release' && tar -xf - -C '$app/releases/$release'"
done

previous=$(on "$first" "readlink '$app/current'" || true)
for host in $hosts; do switch "$host" "$app/releases/$release"; done

status=0
on "$first" "muster restart '$service' --everywhere" || status=$?
if [ "$status" -eq 255 ]; then # ssh has failed. The deploy goes on without it, so the files must stay
  echo "the connection to $first is lost. To see how the deploy ends, run there: muster history --kind command" >&2
  exit 1
fi
if [ "$status" -eq 0 ]; then
  for host in $hosts; do
    on "$host" "cd '$app/releases' && ls -1r | tail -n +$((keep + 1)) | xargs -r rm -rf --"
  done
  echo "release $release is in use"
  exit 0
fi

if [ -z "$previous" ]; then
  echo "release $release failed, and there is no earlier release to go back to" >&2
  exit 1
fi
echo "release $release failed; going back to ${previous##*/}" >&2
for host in $hosts; do switch "$host" "$previous"; done
on "$first" "muster restart '$service' --everywhere"
exit 1
