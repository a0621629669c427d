# A balancer and two web servers:
#   (umask 077; echo "CLUSTER_KEY=$(head -c 32 /dev/urandom | base64)" >.env)
#   docker-compose build
#   docker-compose up --scale web=2
# Then http://localhost:8080 is the site.
# For a link to the dashboard: docker-compose exec balancer muster dashboard
services:
  # This only builds the image on which web/Dockerfile is based.
  # A Compose that builds all images at once needs this first: docker compose build muster
  muster: { build: ../.., image: muster, scale: 0 }

  balancer:
    build: { context: ../.., target: muster-haproxy }
    image: muster-haproxy
    ports:
      - "8080:80"
      - "127.0.0.1:7375:7375"
    environment:
      MUSTER_CLUSTER_ENCRYPT: &key ${CLUSTER_KEY:?make a cluster key first, as line 2 of docker-compose.yml shows}
      MUSTER_CLUSTER_JOIN: web # so a new balancer finds the running servers at once
      MUSTER_DASHBOARD_LISTEN: ":7375" # a rootless engine cannot publish the default port, 737
    volumes:
      - balancer:/var/lib/muster # drains and history survive a new container

  web:
    build: web
    depends_on: [muster]
    environment:
      MUSTER_CLUSTER_ENCRYPT: *key
      MUSTER_CLUSTER_JOIN: balancer
      MUSTER_READY: / # gets requests while this page answers 200 to 399
      MUSTER_STOP_TIMEOUT: 40s # when a server stops, open requests get half of this
    stop_grace_period: 45s

volumes:
  balancer:
