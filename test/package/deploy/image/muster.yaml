name: image
hosts: [lb-1, web-1]
services:
  web:
    build: { dockerfile: Dockerfile }
    port: 3000
    pre_deploy: node app.cjs migrate
    domains: [image.example.org]
    ready: { http: /up }
    assets: /app/assets
    volumes: [/mnt/ledger:/ledger:ro]
    env: { SECRET: "${SECRET}" }
  jobs:
    build: { dockerfile: Dockerfile }
    command: node app.cjs work
