# A web server as in the course: Debian's s6 and Serf, and the application. It contains no Muster.
# Build it in examples/lab: docker build -t lab-stock -f stock/Dockerfile .
FROM node:26-bookworm-slim
RUN apt-get update \
  && apt-get install -y --no-install-recommends s6 serf \
  && rm -rf /var/lib/apt/lists/*
COPY web/app.js /app/
COPY web/services stock/services /etc/services.d/
ENTRYPOINT ["s6-svscan", "/etc/services.d"]
