node:
  tags: { role: backend } # event handlers receive the role as their third field
cluster:
  join: [ha, s1, s2] # one answer is enough, so a server can join while ha is down
services_dir: /etc/services.d # s6 service directories: the agent runs /etc/services.d/web/run
services:
  web: { pool: web, port: 3000, ready: { http: / } }
