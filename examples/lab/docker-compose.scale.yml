# At least two web containers, and up to six under load. See scale/README.md for the commands.
services:
  # These two only build the images on which scale/Dockerfile is based.
  muster: { build: ../.., image: muster, scale: 0 }
  muster-haproxy: { build: { context: ../.., target: muster-haproxy }, image: muster-haproxy, scale: 0 }

  web:
    build: { context: scale, target: web }
    image: lab-scale-web
    pull_policy: never
    depends_on: [muster, muster-haproxy]
    scale: 2
    environment:
      MUSTER_CLUSTER_ENCRYPT: &key ${CLUSTER_KEY:?generate a cluster key first, as scale/README.md shows}
      MUSTER_CLUSTER_JOIN: balancer

  # Only this container has Docker's socket. It has no network, and takes nothing but a number.
  scaler:
    build: { context: scale, target: scaler }
    depends_on: [web] # so that `down` stops it first, before it can start new web containers
    restart: unless-stopped
    network_mode: none
    read_only: true
    environment:
      REPLICAS_MAX: 6
      CLUSTER_KEY: *key
      COMPOSE_PROJECT_NAME: ${COMPOSE_PROJECT_NAME:-lab}
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock
      - .:/lab:ro
      - scaler:/run/scaler

  balancer:
    build: { context: scale, target: balancer }
    depends_on: [scaler]
    restart: unless-stopped
    ports:
      - "8080:80"
    environment:
      MUSTER_CLUSTER_ENCRYPT: *key
      MUSTER_CLUSTER_JOIN: web
    volumes:
      - scaler:/run/scaler:ro

volumes:
  scaler: # for the socket of scale/scaler.js
