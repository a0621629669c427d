#!/bin/sh
# An example for balancer.failover.hook (docs/guides/second-balancer.md): the active balancer announces the address by BGP.
# NOT TRIED with a real router, only with a second BIRD. It needs the package bird2, and bird.conf from this folder.
#
#   balancer:
#     address: 203.0.113.50
#     failover:
#       interface: eth0         # no subnet of the host has this address
#       hook: /etc/muster/bird.sh
set -eu

# bird.conf has one protocol for each address, such as shared_203_0_113_50.
protocol=shared_$(echo "$MUSTER_ADDRESS" | tr .: __)
if [ "$MUSTER_IS_ACTIVE" = yes ]; then action=enable; else action=disable; fi

# The exit status of birdc does not show all errors.
answer=$(birdc "$action" "$protocol")
case $answer in
  *"$protocol: ${action}d"* | *"$protocol: already ${action}d"*) ;;
  *) echo "$answer" && exit 1 ;;
esac
