# Adds a second load balancer to docker-compose.yml. The two share a virtual IP. See README.md.
#   docker compose -f docker-compose.yml -f docker-compose.second.yml up -d
services:
  ha: &balancer
    environment:
      MUSTER_CLUSTER_BALANCER_KEY_FILE: /keys/balancer
      MUSTER_BALANCER_ADDRESS: ${SHARED_ADDRESS} # outside ip_range, so that Docker never assigns it to a container
      MUSTER_STOP_TIMEOUT: 120s # after `docker stop`, open connections get half of this time to finish
    stop_grace_period: 125s
    cap_add: [NET_ADMIN, NET_RAW, SYS_NICE] # SYS_NICE keeps keepalived on time on a busy host
    sysctls: # only the active load balancer may answer ARP requests for the virtual IP
      net.ipv4.conf.all.arp_ignore: 1
      net.ipv4.conf.all.arp_announce: 2

  ha2:
    <<: *balancer
    build: { context: ../.., target: lab-ha }
    depends_on:
      keys: { condition: service_completed_successfully }
    container_name: ${HA2_NAME}
    hostname: ${HA2_NAME}
    volumes:
      - keys:/keys:ro
    networks:
      lab:
        ipv4_address: ${HA2_ADDRESS}
