node:
  name: web-1
  tags: { dc: lausanne, "role": "web" }
cluster:
  bind: 10.0.0.1:7946
  advertise: 192.0.2.7
  join: [10.0.0.2, seed.example.org:7946, "[fd00::1]:7946"]
  retry_interval: 1h10m
  profile: lan
  encrypt: EBESExQVFhcYGRobHB0eHw==
  rpc: false
  user_event_size_limit: 512
  disable_name_resolution: true
log: { level: debug, format: json }
api: { socket: /run/muster/a.sock, listen: 127.0.0.1:7380 }
event_handlers:
  - member-join,member-leave=/usr/bin/env true
  - user:deploy=exec ./deploy.sh
services:
  web:
    command: node app.js
    env: { PORT: "3000", NODE_ENV: production }
    pool: web
    port: 3000
    ready: { http: /healthz }
  worker: { command: [sh, -c, "sleep 1"], user: nobody, cwd: work }
state_dir: /var/lib/muster
run_dir: /run/muster
