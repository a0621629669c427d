FROM muster AS scaler
RUN apt-get update \
  && apt-get install -y --no-install-recommends docker-compose \
  && rm -rf /var/lib/apt/lists/*
COPY scaler.js /
# Debian's Compose would ask for a version of Docker's API that new engines refuse.
ENV COMPOSE_API_VERSION=auto
HEALTHCHECK NONE
ENTRYPOINT ["tini", "--", "node", "/scaler.js"]

FROM muster-haproxy AS balancer
COPY muster.yaml ask-scaler.js /etc/muster/

FROM muster AS web
COPY app.js /app/
CMD ["node", "/app/app.js"]
