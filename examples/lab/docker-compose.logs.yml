# Adds a container with rsyslog to docker-compose.yml, which collects the logs of all other containers. See README.md.
#   docker compose -f docker-compose.yml -f docker-compose.logs.yml up -d
services:
  logs:
    build: logs
    container_name: logs
    networks: [lab]
    volumes:
      - logs:/logs

  ha: &sender
    depends_on: [logs] # so that `down` stops it last, and it receives the final lines
    environment:
      MUSTER_LOG_SHIP_SYSLOG: relp://logs:2514

  s1: *sender
  s2: *sender

volumes:
  logs:
