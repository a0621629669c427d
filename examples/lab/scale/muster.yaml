balancer:
  frontends:
    http: { bind: ":80", pool: web }
  pools:
    web:
      max_connections: 4 # a server works on four requests at once; the others wait in HAProxy
      scale:
        min: 2
        max: 6
        down_after: 30s # short, so that you can watch it. The default is 10m
        command: node /etc/muster/ask-scaler.js $SCALE_REPLICAS
