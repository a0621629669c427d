# An application with a Dockerfile. Your computer builds the image, and sends it to the hosts without a registry.
name: shop
hosts: [root@203.0.113.10, root@203.0.113.11]
services:
  web:
    build: { dockerfile: Dockerfile }
    port: 3000 # the container listens here
    pre_deploy: npm run migrate
    domains: [shop.example.org]
    assets: /app/public/assets
    env: { DATABASE_URL: "${SHOP_DATABASE_URL}" }
  jobs:
    build: { dockerfile: Dockerfile } # the same image
    command: node jobs.js
    env: { DATABASE_URL: "${SHOP_DATABASE_URL}" }
