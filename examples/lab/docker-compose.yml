# A load balancer and two web servers. README.md is a guided tour.
services:
  # Generates the cluster's keys on the first start, and exits. The other containers read them from the volume.
  keys:
    build: { context: ../.., target: muster }
    network_mode: none
    volumes:
      - keys:/keys
    entrypoint:
      - sh
      - -ec
      - umask 077; for file in /keys/cluster /keys/balancer; do [ -s $$file ] || muster keygen >$$file; done

  ha:
    build: { context: ../.., target: lab-ha }
    depends_on: &after-keys
      keys: { condition: service_completed_successfully }
    container_name: ${HA_NAME}
    hostname: ${HA_NAME}
    volumes:
      - keys:/keys:ro
    ports:
      - "80:80" # the site
      - "127.0.0.1:1936:1936" # HAProxy's statistics page
      - "127.0.0.1:7375:7375" # Muster's dashboard
      - "127.0.0.1:9999:9999" # HAProxy's admin socket
    networks:
      lab:
        ipv4_address: ${HA_ADDRESS}

  s1:
    build: { context: ../.., target: lab-web }
    image: lab-web # for `docker run`
    pull_policy: never # it is built here, so do not look for it in a registry
    depends_on: *after-keys
    container_name: ${S1_NAME}
    hostname: ${S1_NAME}
    volumes:
      - keys:/keys:ro
    ports:
      - "4000:3000"
    networks:
      lab:
        ipv4_address: ${S1_ADDRESS}

  s2:
    build: { context: ../.., target: lab-web }
    depends_on: *after-keys
    container_name: ${S2_NAME}
    hostname: ${S2_NAME}
    volumes:
      - keys:/keys:ro
    ports:
      - "4001:3000"
    networks:
      lab:
        ipv4_address: ${S2_ADDRESS}

volumes:
  keys:
    name: lab-keys

networks:
  lab:
    name: lab
    ipam:
      config:
        - subnet: 192.168.42.0/24
          ip_range: 192.168.42.128/25 # for containers without a fixed address
