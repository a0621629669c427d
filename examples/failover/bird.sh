#!/bin/sh
# A hook for balancer.failover (docs/guides/high-availability.md): the active balancer announces the address by BGP.
# NOT TRIED with a real router, only with a second BIRD. It needs the package bird2, and bird.conf from this folder.
#
#   balancer:
#     address: 203.0.113.50
#     failover:
#       hook: deploy/bird.sh
set -eu

# bird.conf has one protocol for each address, such as shared_203_0_113_50.
protocol=shared_$(echo "$MUSTER_ADDRESS" | tr .: __)
case $MUSTER_ACTION in
  activate) action=enable ;;
  deactivate) action=disable ;;
  *) birdc show protocols | grep -q "^$protocol " && exit || { echo "BIRD has no protocol $protocol" && exit 1; } ;;
esac

# The exit status of birdc does not show all errors.
answer=$(birdc "$action" "$protocol")
case $answer in
  *"$protocol: ${action}d"* | *"$protocol: already ${action}d"*) ;;
  *) echo "$answer" && exit 1 ;;
esac
