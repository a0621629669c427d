cluster:
  join: [s1, s2] # so a new balancer finds the running servers at once; these two know all others
balancer:
  template: haproxy.cfg.hbs
  pools:
    web: {} # its servers are all containers that run a service in pool web
event_handlers:
  - member-join,member-leave,member-failed=/scripts/members.sh
