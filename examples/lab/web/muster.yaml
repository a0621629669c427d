cluster:
  join: [ha] # the balancer's service in docker-compose.yml; the agent tries until it answers
services_dir: /etc/services.d # S6 service directories: Muster runs /etc/services.d/web/run
services:
  web: { pool: web, port: 3000, ready: { http: / } }
