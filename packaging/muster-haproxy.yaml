# This is /etc/muster/muster.yaml in the muster-haproxy image. To change it, mount your own file at that path.
# All settings are listed in docs/reference/configuration.md.
balancer:
  frontends:
    http: { bind: ":80", pool: web }
  pools:
    web: {} # every container that runs a service with `pool: web` becomes a server of this pool
