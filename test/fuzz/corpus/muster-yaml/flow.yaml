{
  "node": { "name": "a" },
  "services": { "a": { "command": "true", "ready": { "tcp": 1 } } },
  "balancer": { "frontends": {}, "pools": {} },
}
