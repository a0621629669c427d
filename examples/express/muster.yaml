# A Node.js application with a nightly job. Put your hosts and your domain here, and run: muster deploy
name: shop
hosts: [root@203.0.113.10, root@203.0.113.11]
packages: [nodejs, npm]
services:
  web:
    build: npm ci --omit=dev
    command: node app.js
    domains: [shop.example.org]
    scale: { min: 2, max: 8 }
    env: { NODE_ENV: production }
  nightly:
    hosts: [203.0.113.10]
    command: bash nightly.sh 03:00 node report.js
    stop: { timeout: 10m } # a deploy lets a run finish
