#!/bin/sh
# sh test/booted/boot-root.sh ROOT FILES command…
#
# Boots the Debian system in the directory ROOT, and runs a command in it. The directory FILES is mounted there as /mnt.
# By default, the system has a small disk and only a loopback interface. When this script exits, even if it is killed,
# the system's processes are gone and ROOT is unchanged. Must run as root.
#
# Environment variables:
#   BOOT_NETWORK=own      uses the caller's network
#   BOOT_CONTAINERS=yes   lets the system run Docker. With cgroups v1, such a system has no cgroup controllers
#   BOOT_KEEP             a directory that keeps what the system writes, for its next boot
#   BOOT_MEMORY           the memory limit, such as 1G
#   BOOT_TASKS            the maximum number of processes and threads
#   BOOT_PLAIN            a directory in the system that is stored on its disk, but outside its overlay file system
set -eu

if [ -z "${BOOT_DISK:-}" ]; then
  BOOT_DISK=$(mktemp -d)
  export BOOT_DISK BOOT_GROUP="muster-boot-${BOOT_DISK##*.}"
  # shellcheck disable=SC2317 # the trap calls it
  clean_up() {
    kill -KILL "$child" 2>/dev/null || :
    wait || :
    for _ in $(seq 50); do # killed processes take a moment to exit
      ! find /sys/fs/cgroup -depth -type d -path "*/$BOOT_GROUP*" -exec rmdir {} + 2>/dev/null || break
      sleep 0.1
    done
    rmdir "$BOOT_DISK"
  }
  # When the first process in these namespaces exits, the kernel kills all the others.
  new_network=-n
  [ "${BOOT_NETWORK:-}" != own ] || new_network=
  # shellcheck disable=SC2086 # it may be no word
  setpriv --pdeathsig KILL unshare -m $new_network -p -f --kill-child=KILL --mount-proc sh "$0" "$@" &
  child=$!
  trap clean_up EXIT
  trap 'exit 130' INT
  trap 'exit 143' TERM HUP
  wait "$child"
  exit
fi

root=$1 files=$2
shift 2

size=900m calls=
if [ "${BOOT_CONTAINERS:-}" = yes ]; then
  size=5g calls='@keyring bpf'
  export SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 # the cgroup v1 hierarchies would be read-only
fi

mount -t tmpfs -o size=$size tmpfs "$BOOT_DISK"
written=${BOOT_KEEP:-$BOOT_DISK}
mkdir -p "$written/upper" "$written/work" "$written/plain" "$BOOT_DISK/root"
# With xino, a file has the same device number as its directory, which `du -x` relies on.
mount -t overlay -o "xino=on,lowerdir=$root,upperdir=$written/upper,workdir=$written/work" overlay "$BOOT_DISK/root"
# Each system needs its own cgroup, because systemd would treat another system's processes in it as its own.
for hierarchy in /sys/fs/cgroup /sys/fs/cgroup/unified /sys/fs/cgroup/systemd; do
  [ -e "$hierarchy/cgroup.procs" ] || continue
  mkdir "$hierarchy/$BOOT_GROUP"
  echo $$ >"$hierarchy/$BOOT_GROUP/cgroup.procs"
done
memory_max=/sys/fs/cgroup/$BOOT_GROUP/memory.max tasks_max=/sys/fs/cgroup/$BOOT_GROUP/pids.max
for controller in cpu cpuacct memory pids; do
  own=$(sed -En "s/^[0-9]*:(.*,)?$controller(,[^:]*)?://p" /proc/self/cgroup)
  [ -n "$own" ] || continue
  group=/sys/fs/cgroup/$controller${own%/"$BOOT_GROUP"}/$BOOT_GROUP # cpu and cpuacct can share a tree
  mkdir -p "$group"
  echo $$ >"$group/cgroup.procs"
  case $controller in memory) memory_max=$group/memory.limit_in_bytes ;; pids) tasks_max=$group/pids.max ;; esac
done
[ -z "${BOOT_MEMORY:-}" ] || echo "$BOOT_MEMORY" >"$memory_max"
[ -z "${BOOT_TASKS:-}" ] || echo "$BOOT_TASKS" >"$tasks_max"
# systemd-nspawn mounts the cgroup v1 controllers read-only. Remount them before systemd starts, because it only checks
# them once.
# shellcheck disable=SC2016 # the booted system expands it
start='for controller in cpu cpuacct memory pids; do
  [ ! -d /sys/fs/cgroup/$controller ] || mount -o remount,bind,rw /sys/fs/cgroup/$controller
done; exec /sbin/init'
ip link set lo up
# Allow `ip` and `sysctl` to change the network settings, as on a real machine.
SYSTEMD_NSPAWN_API_VFS_WRITABLE=network systemd-nspawn --quiet --directory="$BOOT_DISK/root" --kill-signal=SIGRTMIN+3 --register=no --keep-unit \
  --capability=CAP_NET_ADMIN --system-call-filter="$calls" --bind-ro="$files:/mnt" ${BOOT_PLAIN:+"--bind=$written/plain:$BOOT_PLAIN"} sh -c "$start" \
  </dev/null >"$BOOT_DISK/console" 2>&1 &
nspawn=$!

inside() {
  init=$(pgrep -P $nspawn) || return 1
  nsenter -t "$init" -m -u -i -p -C -r -w env -i PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$@"
}
until inside test -S /run/systemd/private 2>/dev/null; do
  kill -0 $nspawn 2>/dev/null || { cat "$BOOT_DISK/console" >&2 && exit 1; }
  sleep 0.2
done
inside systemctl is-system-running --wait >/dev/null || :
inside "$@"
