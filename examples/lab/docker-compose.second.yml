# Adds a second balancer to docker-compose.yml. Both share one address. README.md explains it.
#   export CLUSTER_KEY=$(head -c 32 /dev/urandom | base64) BALANCER_KEY=$(head -c 32 /dev/urandom | base64)
#   docker-compose -f docker-compose.yml -f docker-compose.second.yml up -d
services:
  ha: &balancer
    environment:
      MUSTER_CLUSTER_ENCRYPT: &key ${CLUSTER_KEY:?make the keys first, as line 2 of docker-compose.second.yml shows}
      MUSTER_CLUSTER_BALANCER_KEY: ${BALANCER_KEY:?make the keys first, as line 2 of docker-compose.second.yml shows}
      MUSTER_BALANCER_ADDRESS: ${SHARED_ADDRESS} # outside ip_range, so Docker gives it to no container
      MUSTER_STOP_TIMEOUT: 120s # at `docker stop`, open connections get half of this
    stop_grace_period: 125s
    cap_add: [NET_ADMIN, NET_RAW, SYS_NICE] # SYS_NICE keeps keepalived on time on a busy host
    sysctls: # only the active balancer may answer ARP for the shared address
      net.ipv4.conf.all.arp_ignore: 1
      net.ipv4.conf.all.arp_announce: 2

  ha2:
    <<: *balancer
    build: ha
    depends_on: [muster-haproxy]
    container_name: ${HA2_NAME}
    hostname: ${HA2_NAME}
    networks:
      lab:
        ipv4_address: ${HA2_ADDRESS}

  s1: &server
    environment:
      MUSTER_CLUSTER_ENCRYPT: *key

  s2:
    <<: *server
    depends_on: [s1] # which builds its image
