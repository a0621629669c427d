# Adds a container with rsyslog to docker-compose.yml. It gets the logs of all others. README.md explains it.
#   docker-compose -f docker-compose.yml -f docker-compose.logs.yml up -d
services:
  logs:
    build: logs
    container_name: logs
    networks: [lab]
    volumes:
      - logs:/logs

  ha: &sender
    depends_on: [logs] # so `down` ends it last, and it gets the last lines
    environment:
      MUSTER_LOG_SHIP_SYSLOG: relp://logs:2514

  s1: *sender
  s2: *sender

volumes:
  logs:
