services:
  # These two only build the images on which ha/Dockerfile and web/Dockerfile are based.
  muster: { build: ../.., image: muster, scale: 0 }
  muster-haproxy: { build: { context: ../.., target: muster-haproxy }, image: muster-haproxy, scale: 0 }

  ha:
    build: ha
    depends_on: [muster-haproxy]
    container_name: ${HA_NAME}
    hostname: ${HA_NAME}
    ports:
      - "80:80" # the site
      - "127.0.0.1:1936:1936" # HAProxy's statistics page: only for this machine
      - "127.0.0.1:9999:9999" # HAProxy's admin socket: only for this machine
    networks:
      lab:
        ipv4_address: ${HA_ADDRESS}

  s1:
    build: web
    depends_on: [muster]
    image: lab-web
    container_name: ${S1_NAME}
    hostname: ${S1_NAME}
    ports:
      - "4000:3000"
    networks:
      lab:
        ipv4_address: ${S1_ADDRESS}

  s2:
    build: web
    depends_on: [muster]
    container_name: ${S2_NAME}
    hostname: ${S2_NAME}
    ports:
      - "4001:3000"
    networks:
      lab:
        ipv4_address: ${S2_ADDRESS}

networks:
  lab:
    name: lab
    ipam:
      config:
        - subnet: 192.168.42.0/24
          ip_range: 192.168.42.128/25 # for containers without an address of their own
