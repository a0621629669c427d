# /etc/muster/muster.yaml in the image muster-haproxy. To change it, mount a file of your own there.
# All settings are in docs/reference/configuration.md.
balancer:
  frontends:
    http: { bind: ":80", pool: web }
  pools:
    web: {} # its servers are all containers that run an application in pool web
