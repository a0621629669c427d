# docker stack deploy --compose-file stack.yml site
version: "3.8"

services:
  balancer:
    image: muster-haproxy
    ports:
      - { mode: host, published: 80, target: 80 } # without the routing mesh, it sees the addresses of clients
    configs:
      - { source: balancer, target: /etc/muster/muster.yaml }
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock
      - balancer:/var/lib/muster # the last list of tasks and the history survive a new container
    deploy:
      endpoint_mode: dnsrr
      placement: { constraints: [node.role == manager] } # only a manager knows the tasks

  # It is on the stack's overlay network. So a task gets its SIGTERM 2 s late, when it gets no more requests.
  web:
    image: site-web
    environment:
      GREETING: hello
    healthcheck: # an update goes on only when the new task answers
      test: [CMD, bash, -c, ": </dev/tcp/127.0.0.1/3000"]
      interval: 2s
      start_period: 1m
    deploy:
      replicas: 2 # only for the start; then Muster sets the number
      endpoint_mode: dnsrr # the balancer talks to the tasks, and needs no virtual IP
      update_config: { order: start-first }

configs:
  balancer: { file: balancer.yaml }

volumes:
  balancer:
