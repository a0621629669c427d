cluster:
  join: [ha, s1, s2] # one answer is enough, because every member knows all the others
balancer:
  template: haproxy.cfg.hbs
  pools:
    web: # its servers are the members that announce a service in this pool, or just the tag role=backend
      sticky: cookie
dashboard:
  listen: ":7375"
event_handlers:
  - member-join,member-leave,member-failed=/etc/muster/scripts/members.sh
