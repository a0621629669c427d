# /etc/muster/muster.yaml of a host with static files in /srv/site.
cluster:
  join: [10.0.0.1] # the balancer
  encrypt: KEY # the cluster key that muster init has printed there
services:
  web:
    command: python3 -m http.server $PORT --directory /srv/site
    user: www-data
    pool: web
    port: 3000
    ready: { http: / }
