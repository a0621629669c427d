# This file builds three images:
#   docker build -t muster .
#     Runs your application and announces it to the load balancers. Set MUSTER_CLUSTER_JOIN to one of them.
#   docker build -t muster-haproxy --target muster-haproxy .
#     A load balancer that passes requests on port 80 to all containers in the pool `web`.
#   docker build -t muster-small --target muster-small .
#     Like `muster`, but without Debian. It contains only the programs that the agent needs.
#
# An example Dockerfile for an application that has no npm dependencies:
#   FROM muster
#   COPY . /app
#   CMD ["node", "/app/server.js"]
#
# To add the agent to another image with glibc, such as node:26-slim or python:3-slim, copy the lines of the `agent`
# stage below, starting at COPY, and replace `--from=build` with `--from=muster`.

# This stage removes the examples, so that editing the lab's files doesn't rebuild the agent.
FROM debian:bookworm-slim AS source
COPY . /source
RUN rm -rf /source/examples

FROM node:26-bookworm-slim AS build
RUN apt-get update && apt-get install -y --no-install-recommends binutils patchelf tini
WORKDIR /build
COPY package.json package-lock.json .npmrc ./
RUN npm ci
COPY --from=source /source .
RUN node scripts/build.mjs
# Collect everything that the agent needs in one directory. Stripping the debug symbols makes Node 33 MB smaller. tini
# is statically linked so that it also runs in images with an older glibc. Node needs libatomic, which most slim images
# don't have, so the directory includes that library too.
WORKDIR /usr/lib/muster
RUN mkdir bin lib \
  && strip /usr/local/bin/node -o bin/node \
  && cp /usr/lib/*/libatomic.so.1 lib \
  && patchelf --set-rpath /usr/lib/muster/lib bin/node \
  && cp /usr/bin/tini-static bin/tini \
  && cat /usr/local/LICENSE /usr/share/doc/tini/copyright /usr/share/doc/libatomic1/copyright >licenses.txt \
  && cp -r /build/dist /build/package.json . \
  && sed '1s|.*|#!/usr/lib/muster/bin/node --|' /build/bin/muster >bin/muster \
  && chmod 755 bin/muster

FROM debian:bookworm-slim AS agent
COPY --from=build /usr/lib/muster /usr/lib/muster
# Docker kills a container 10 s after `docker stop`, so the agent's stop timeout must be shorter than that. To give open
# requests more time, raise both MUSTER_STOP_TIMEOUT and Docker's --stop-timeout.
ENV PATH=$PATH:/usr/lib/muster/bin MUSTER_STOP_TIMEOUT=8s
# Without -s, tini prints a warning when the container is started with `docker run --init`.
ENTRYPOINT ["tini", "-s", "--", "muster", "agent", "--"]
# The container is healthy if all of its services are ready. `muster doctor` isn't suitable here, because it also fails
# when other hosts have problems.
HEALTHCHECK CMD muster status -o json | node -e \
  'process.exit(JSON.parse(fs.readFileSync(0)).services.every(one => one.state === "ready") ? 0 : 1)'

# iproute2, keepalived and nftables are only needed for a virtual IP (balancer.address).
FROM agent AS muster-haproxy
RUN apt-get update \
  && apt-get install -y --no-install-recommends haproxy iproute2 keepalived nftables \
  && rm -rf /var/lib/apt/lists/*
COPY packaging/muster-haproxy.yaml /etc/muster/muster.yaml
# Makes glibc return large buffers to the operating system, as in muster.service.
ENV MALLOC_MMAP_THRESHOLD_=130000
EXPOSE 80

# Copies the programs that the agent runs, their libraries and the licenses to /small.
FROM agent AS small-files
RUN programs=$(which sh dd env flock mkfifo fallocate getent id setpriv choom prlimit) \
  && libraries=$(ldd $programs /usr/lib/muster/bin/node | grep -o '/\S* (' | cut -d ' ' -f 1 | sort -u) \
  && mkdir -p /small/bin && mkdir -m 1777 /small/tmp && ln -s /usr/bin/sh /small/bin/sh \
  && cp --parents -L $programs $libraries /etc/passwd /etc/group /small \
  && cp --parents -r /usr/lib/muster /usr/share/common-licenses /small \
  && find /usr/share/doc -name copyright -exec cp --parents -t /small {} +

# This stage repeats the settings of the `agent` stage.
FROM scratch AS muster-small
COPY --from=small-files /small /
ENV PATH=/usr/local/bin:/usr/bin:/usr/lib/muster/bin MUSTER_STOP_TIMEOUT=8s
ENTRYPOINT ["tini", "-s", "--", "muster", "agent", "--"]
HEALTHCHECK CMD muster status -o json | node -e \
  'process.exit(JSON.parse(fs.readFileSync(0)).services.every(one => one.state === "ready") ? 0 : 1)'
EXPOSE 3000

# The two images of examples/lab. They are here because Compose builds all images at the same time, so a
# separate Dockerfile with `FROM muster` would fail in a fresh clone.
FROM muster-haproxy AS lab-ha
COPY examples/lab/ha /etc/muster
ENV MUSTER_CLUSTER_ENCRYPT_FILE=/keys/cluster

FROM agent AS lab-web
COPY examples/lab/web/app.js /app/
COPY examples/lab/web/services /etc/services.d
COPY examples/lab/web/muster.yaml /etc/muster/
ENV MUSTER_CLUSTER_ENCRYPT_FILE=/keys/cluster

FROM agent AS muster
EXPOSE 3000
