name: code
hosts: [lb-1, web-1]
packages: [gunicorn, python3-django, python3-psycopg2]
services:
  web:
    build: &build mkdir assets && cp version "assets/$(cat version).js"
    command: gunicorn --bind 0.0.0.0:$PORT --worker-class gthread --threads 8 app
    pre_deploy: python3 app.py migrate
    domains: [code.example.org]
    ready: { http: /up }
    assets: assets
    host_paths: /mnt
    env: &env
      SECRET: ${SECRET}
      PGPASSWORD: ${DB_PASSWORD}
  jobs:
    build: *build
    command: python3 app.py work
    env: *env
  db:
    image: postgres:15
    hosts: [web-1]
    port: 5432
    ports: ["5432:5432"]
    volumes: [data:/var/lib/postgresql/data]
    env: { POSTGRES_PASSWORD: "${DB_PASSWORD}" }
