#!/bin/sh
# sh test/booted/host.sh boot NAME IP         connects a bare Debian system to the bridge, and waits until it has booted
# sh test/booted/host.sh on NAME COMMAND      runs a command on the host, as root
# sh test/booted/host.sh pid NAME             prints the PID of a process on the host
# sh test/booted/host.sh power-off NAME       shuts the host down cleanly
# sh test/booted/host.sh cut-power NAME       kills all of the host's processes, without any packet reaching its peers
#
# Controls one host in the network that site.sh creates. The host's network namespace and bridge port are named after
# it. `boot` reads BOOT_MAC, BOOT_GATEWAY and the environment variables of boot-root.sh.
set -eu

action=$1 name=$2
# While the host is powered on, this file holds the PID of boot-root.sh and the command line of a `sleep` on the host.
state=$SITE_FILES/$name.booted

is_running() { ps -o stat= -p "$system" | grep -q '^[^Z]'; }
pid_inside() { pgrep -fx "$sleep"; }

boot() { # boot IP
  ip netns add "$name"
  ip link add "$name" type veth peer name eth0 ${BOOT_MAC:+address "$BOOT_MAC"} netns "$name"
  ip link set "$name" master site up
  ip -n "$name" addr add "$1/24" dev eth0
  ip -n "$name" link set eth0 up
  [ -z "${BOOT_GATEWAY:-}" ] || ip -n "$name" route add default via "$BOOT_GATEWAY"
  sleep="sleep $(date +%s)$$"
  # Use nsenter, because `ip netns exec` would hide the cgroups from systemd.
  BOOT_NETWORK=own nsenter --net="/run/netns/$name" sh "${0%/*}/boot-root.sh" "$SITE_ROOT" "$SITE_FILES" \
    sh -c "hostname $name; echo $name >/etc/hostname; exec $sleep" </dev/null >"$state.log" 2>&1 &
  system=$!
  echo "$system $sleep" >"$state"
  until pid_inside >/dev/null; do
    is_running || { echo "muster: $name does not boot: $(cat "$state.log")" >&2 && exit 1; }
    sleep 0.2
  done
}

enter() { # enter COMMAND
  exec nsenter -t "$(pid_inside)" -m -u -i -p -C -n -r -w env -i HOME=/root TERM=dumb \
    PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin DEBIAN_FRONTEND=noninteractive sh -c "cd; $1"
}

power_off() {
  nsenter=$(ps -o ppid= -p "$(pid_inside)" | tr -d ' ')
  (enter 'systemctl poweroff --no-block')
  # At the end of a shutdown, systemd briefly stops all processes. nsenter reacts by stopping itself, and because it
  # runs outside the host, nothing else would send it SIGCONT.
  while is_running; do
    kill -CONT "$nsenter" 2>/dev/null || :
    sleep 0.2
  done
  cut_power
}

cut_power() {
  rm "$state"
  ip link set "$name" nomaster
  kill "$system" 2>/dev/null || :
  while is_running; do sleep 0.1; done
  ip link del "$name"
  ip netns del "$name"
}

if [ -e "$state" ]; then
  read -r system sleep <"$state"
elif [ "$action" = cut-power ]; then
  exit 0
elif [ "$action" != boot ]; then
  echo "muster: $name has no power" >&2 && exit 1
fi

case $action in
  boot) boot "$3" ;;
  on) enter "$3" ;;
  pid) pid_inside ;;
  power-off) power_off ;;
  cut-power) cut_power ;;
  *) echo "muster: host.sh has no action $action" >&2 && exit 2 ;;
esac
