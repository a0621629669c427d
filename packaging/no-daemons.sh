#!/bin/sh
# Stops packages from starting, enabling, restarting or stopping daemons, except for starting the daemons that Muster
# needs. While install.sh runs apt, this script takes the place of `systemctl` and `update-rc.d` in the PATH of the
# packages' maintainer scripts. All of Debian's helpers call one of these two programs.
#
# A policy-rc.d script and a systemd preset could do the same. However, they would apply to the whole host, replace the
# operator's own files, and stay in place after a power loss.
if [ "${0##*/}" = update-rc.d ]; then
  for word; do
    shift
    [ "$word" != defaults ] || case " $* " in *' docker '*) ;; *) word=defaults-disabled ;; esac
    set -- "$@" "$word"
  done
  exec /usr/sbin/update-rc.d "$@"
fi

verb='' is_needed=''
for word; do
  case $word in
  start | enable | preset) verb=start ;;
  stop | *restart | reenable | disable) verb=other ;;
  muster.service | docker.service | docker.socket | containerd.service) is_needed=yes ;;
  esac
done
case $verb,$is_needed in
,* | start,yes) exec /bin/systemctl "$@" ;;
esac
