cluster: { bind: 127.0.0.1 } # no other container can join
balancer:
  frontends:
    http: { bind: ":80", pool: web }
  pools:
    web:
      from: { swarm: site_web }
      port: 3000
      max_connections: 4 # the requests that a task works on at once; more wait in the balancer
      scale: { min: 2, max: 6, down_after: 30s } # for a real site, leave down_after out
