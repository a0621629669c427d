# An example of /etc/muster/muster.yaml, for a host that is a load balancer and also runs an application.
# `muster init` writes this file for you, but without services and pools.
# All settings are listed in /usr/share/doc/muster/docs/reference/configuration.md.
cluster:
  join: [10.0.0.2, 10.0.0.3] # other hosts of the cluster; only one of them has to be reachable
  # encrypt: the cluster key, which must be the same on all hosts. Create one with `muster keygen`
  # balancer_key: a second key, which protects the certificates. Set it only on load balancers

firewall:
  enabled: true # only the cluster's hosts can connect to the services

services:
  web:
    command: node app.js
    cwd: /srv/app
    user: www-data
    port: 3000 # the port that the application listens on
    pool: web
    ready: { http: / } # the service gets requests once this path returns a status from 200 to 399

balancer: # only on load balancers
  frontends:
    http: { bind: ":80", pool: web }
  pools:
    web: { check: { http: / } }
