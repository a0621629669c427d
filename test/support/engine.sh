# shellcheck shell=sh
# Gives a script its own Docker daemon. The base images are built from Debian packages, so no image registry is needed.
# The daemon and the images are removed when the script exits, even if it is killed. Source this file after setting
# these variables:
#   script    test:slow    the npm script that starts the calling script
#   package   base-files   selects the root file system of debian-root.sh that becomes the Debian image
# This file runs the calling script again in new namespaces, with the argument `build`. Must run as root.

say() { printf '%s\n' "muster: $*" >&2; }

program=usr/bin/env inside_id=$(id -u)
. scripts/debian-root.sh

# --- the namespaces, and cleaning up after them -------------------------------------------------------

if [ "${1:-}" = clean-up ]; then
  groups="*/muster-${CONTAINER_FILES##*.}*"
  for _ in $(seq 100); do # killed processes take a moment to exit
    find /sys/fs/cgroup -depth -path "$groups" -type d -exec rmdir {} + && break
    sleep 0.1
  done
  ip link del "mb${CONTAINER_FILES##*.}" || :
  rm -rf "$CONTAINER_FILES"
  exit
fi

if [ -z "${CONTAINER_FILES:-}" ]; then
  [ "$inside_id" = 0 ] || { say "only root can start an engine: sudo npm run $script" && exit 1; }
  need_root bookworm
  CONTAINER_FILES=$(mktemp -d -p /var/tmp)
  export CONTAINER_FILES
  # The cleanup waits for this lock, which is released once this script and everything it started have exited, even
  # after a kill -9.
  exec 9<"$CONTAINER_FILES"
  flock 9
  setsid flock "$CONTAINER_FILES" sh "$0" clean-up 9<&- >/dev/null 2>&1 </dev/null &
  cleaner=$!
  # When the first process in these namespaces exits, the kernel kills all the others.
  setpriv --pdeathsig KILL unshare -m -p -f --kill-child=KILL --mount-proc sh "$0" build &
  child=$!
  trap 'kill -KILL $child 2>/dev/null || :; wait $child || :; exec 9<&-; wait $cleaner' EXIT
  trap 'exit 130' INT
  trap 'exit 143' TERM HUP
  wait $child
  exit
fi

# --- the Docker daemon --------------------------------------------------------------------------------

files=$CONTAINER_FILES
export DOCKER_HOST="unix://$files/socket" DOCKER_CONFIG="$files/config" DOCKER_BUILDKIT=0

start_engine() { # start_engine OPTIONS
  dockerd --host "$DOCKER_HOST" --data-root "$files/data" --exec-root "$files/exec" \
    --pidfile "$files/pid" --cgroup-parent "/muster-${files##*.}" "$@" >"$files/log" 2>&1 &
  engine=$!
  until docker version >/dev/null 2>&1; do
    kill -0 $engine 2>/dev/null || { tail -n 15 "$files/log" >&2 && exit 1; }
    sleep 0.2
  done
}

build() { # build NAME OPTIONS DIRECTORY
  say "building $1"
  docker build --build-arg http_proxy --build-arg https_proxy --tag "$@" >"$files/output" 2>&1 || {
    tail -n 30 "$files/output" >&2
    exit 1
  }
}

# --- the images; Docker uses this machine's network, and only adds a bridge to it ---------------------

# Builds debian:bookworm-slim. Like the official image, it contains no documentation.
make_debian() {
  root=$files/debian
  flock "$cache/lock" cp -a "$cache/bookworm" "$root"
  rm -rf "$root"/usr/local/muster "$root"/var/cache/apt/* "$root"/var/lib/apt/lists/* "$root"/var/log/*
  for path in doc man info locale lintian; do
    find "$root/usr/share/$path" ! -type d ! -name copyright -delete 2>/dev/null || :
    echo "path-exclude /usr/share/$path/*"
  done >"$root/etc/dpkg/dpkg.cfg.d/docker"
  echo 'path-include /usr/share/doc/*/copyright' >>"$root/etc/dpkg/dpkg.cfg.d/docker"
  {
    echo 'DPkg::Post-Invoke { "rm -f /var/cache/apt/archives/*.deb /var/cache/apt/*.bin"; };'
    apt-config dump | grep -E '^Acquire::(Check|http)' || :
  } >"$root/etc/apt/apt.conf.d/docker"
  tar -C "$root" -c . | docker import -c 'CMD ["bash"]' - debian:bookworm-slim >/dev/null
}

# Builds node:26-bookworm-slim, with this machine's npm and its registry settings.
make_node() {
  local=$files/node/usr/local
  mkdir -p "$local/bin" "$local/lib/node_modules" "$local/etc"
  node=$(node scripts/packaged-node.mjs)
  cp "$node/bin/node" "$local/bin"
  cp "$node/LICENSE" "$local"
  cp -rL "$(npm root --global)/npm" "$local/lib/node_modules"
  ln -s ../lib/node_modules/npm/bin/npm-cli.js "$local/bin/npm"
  for key in registry proxy https-proxy; do
    value=$(npm config get $key)
    [ "$value" = null ] || echo "$key=$value"
  done >"$local/etc/npmrc"
  authorities=$(npm config get cafile)
  if [ "$authorities" != null ]; then
    cp "$authorities" "$local/etc/authorities.crt"
    echo cafile=/usr/local/etc/authorities.crt >>"$local/etc/npmrc"
  fi
  printf 'FROM debian:bookworm-slim\nRUN %s\nCOPY usr /usr\n' \
    'apt-get update && apt-get install -y libatomic1 && rm -rf /var/lib/apt/lists/*' >"$files/node/Dockerfile"
  build node:26-bookworm-slim --network host "$files/node"
}

# Builds the images `muster` and `muster-haproxy` from $files/clone, a copy of this repository.
build_images() {
  for directory in etc opt run; do # redirects Docker's writes in these directories to $files
    mkdir -p "/$directory" "$files/$directory/upper" "$files/$directory/work"
    changes=upperdir=$files/$directory/upper,workdir=$files/$directory/work
    mount -t overlay -o "lowerdir=/$directory,$changes" overlay "/$directory"
  done
  # Builds don't use this bridge. It exists because with --bridge=none, Docker would delete this machine's docker0.
  ip link add "mb${files##*.}" type bridge
  ip addr add 198.18.255.1/30 dev "mb${files##*.}"
  start_engine --bridge="mb${files##*.}" --iptables=false --ip-forward=false
  make_debian
  make_node
  mkdir "$files/clone"
  git ls-files -z --cached --others --exclude-standard | tar --null -T - -c | tar -C "$files/clone" -x
  build muster --network host "$files/clone"
  build muster-haproxy --network host --target muster-haproxy "$files/clone"
}

# Runs the calling script again with the argument `run`, in a network without internet access.
leave_network() {
  kill "$engine"
  wait "$engine" || :
  exec unshare -n sh "$0" run
}

start_offline_engine() {
  ip link set lo up
  start_engine
  # Let packets between containers in the same network bypass the firewall.
  sysctl -q net.bridge.bridge-nf-call-iptables=0 2>/dev/null || :
}

# Renames Muster's images, so that the examples have to build them. The layers stay in the cache, because a build from
# scratch would need the network.
forget_images() {
  for image in muster muster-haproxy; do docker tag $image earlier-$image && docker rmi $image; done >/dev/null
}
