#!/bin/sh
# While install.sh runs apt, the scripts of packages find this file as `systemctl` and as `update-rc.d`. All of Debian's helpers
# call these two. So no package starts, enables, restarts or stops a daemon, except that those which Muster needs are started.
#
# A policy-rc.d and a preset could do the same. But they hold for the whole host, would replace those of the operator, and would
# stay after a power loss.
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
