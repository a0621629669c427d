#!/bin/sh
# sh test/package/lab-variants.sh        (npm run test:slow -- lab-variants)
#
# Runs the sections of the lab's READMEs that test/system/lab.sh leaves out: central logs, a second load balancer, and
# scaling. Also checks what the READMEs promise without showing a command. Requires root.
set -eu
cd "$(dirname "$0")/../.."

package=base-files script=test:slow
. test/support/engine.sh
. test/support/lab.sh

if [ "$1" = build ]; then
  install_compose
  build_images
  # The READMEs build these images without a network, so their layers must be in the cache. Compose adds a label
  # to `muster`, and the scaler's layers have to be on top of that.
  CLUSTER_KEY=unused docker compose --progress quiet --file "$lab/docker-compose.scale.yml" build muster
  build layers-of-scaler --network host --target scaler "$lab/scale"
  build layers-of-logs --network host "$lab/logs"
  leave_network
fi

virtual_ip=192.168.42.50
start_offline_engine
forget_images
follow README.md 'All logs in one place' 'Clean up'

say 'stopping the active load balancer'
without_loss http://$virtual_ip docker stop ha2
docker exec ha ip -o addr show dev eth0 | grep -q " $virtual_ip/" || fail 'ha did not take the virtual IP'

say 'starting a load balancer without NET_ADMIN'
docker run --detach --name weak --hostname weak --network lab --ip 192.168.42.44 --volume lab-keys:/keys:ro \
  --env MUSTER_CLUSTER_BALANCER_KEY_FILE=/keys/balancer --env MUSTER_BALANCER_ADDRESS=$virtual_ip lab-ha >/dev/null
run_until_it_matches "curl -fsS -m 2 http://192.168.42.44
docker exec weak muster doctor | grep NET_ADMIN
" '' ''
curl -fsS -m 5 http://$virtual_ip || fail 'the load balancer without NET_ADMIN disturbs the virtual IP'
docker rm --force weak >/dev/null
follow README.md 'Clean up'

ln -sf "${DOCKER_HOST#unix://}" /run/docker.sock # this test has its own /run
follow scale/README.md 'Start' 'Send traffic'

say 'checking that only the scaler has access to Docker'
# shellcheck disable=SC2046 # one word for each container
! docker inspect lab-balancer-1 $(docker ps --quiet --filter label=com.docker.compose.service=web) |
  grep -q docker.sock || fail "a container that receives requests has Docker's socket"
for number in 0 7 '2;id' ../containers/json; do
  ! docker exec lab-balancer-1 node /etc/muster/ask-scaler.js "$number" >/dev/null || fail "the scaler accepted $number"
done

follow_without_loss http://localhost:8080 scale/README.md 'Send traffic' 'Clean up'
follow scale/README.md 'Clean up'
[ -z "$(docker ps --all --quiet)" ] || fail 'containers are left after the clean-up'
say 'the variants of the lab work, and no request was lost'
