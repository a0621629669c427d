#!/bin/sh
# After a library upgrade, needrestart runs this script instead of `systemctl restart muster`, which would restart every
# service, including the databases. In a handover, only the agent is replaced. The agent reloads HAProxy by itself.
#
# The package installs this file as /etc/needrestart/restart.d/muster.service, and overwrites it with each upgrade.
set -eu

# needrestart also finds the services of an agent that has been stopped, or that is being replaced.
systemctl is-active --quiet muster.service || exit 0
exec systemctl kill -s SIGUSR2 --kill-who=main muster.service
