# An application with PostgreSQL. The other host gets its backups; see docs/guides/backups.md.
name: shop
hosts: [root@203.0.113.10, root@203.0.113.11]
packages: [nodejs, npm]
services:
  web:
    build: npm ci --omit=dev
    command: node app.js
    domains: [shop.example.org]
    scale: { min: 2, max: 8 }
    env:
      DATABASE_URL: postgres://postgres:${SHOP_DB_PASSWORD}@${DB_SERVICE_HOST}:${DB_SERVICE_PORT}/postgres
  db:
    image: postgres:17
    hosts: [203.0.113.11]
    port: 5432
    volumes: [data:/var/lib/postgresql/data]
    env: { POSTGRES_PASSWORD: "${SHOP_DB_PASSWORD}" }
