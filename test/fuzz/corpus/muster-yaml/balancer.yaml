%YAML 1.2
---
defaults: &pool { balance: leastconn, sticky: cookie }
balancer:
  template: slots
  frontends:
    http: { bind: ":80", pool: web }
    https: { bind: "*:443", pool: web }
  pools:
    web: { balance: roundrobin, check: { http: / }, sticky: { cookie: SRV } }
    api: *pool
...
