# Eight of 128 are slow again and again, as processes starved of CPU are. Compare with plain SWIM:
#   npm run sim -- scenario lab/simulator/scenarios/slow-members.yaml
#   npm run sim -- scenario lab/simulator/scenarios/slow-members.yaml --lifeguard none
members: 128
formed: true
duration: 3m
slow:
  - { members: 8, at: 15s, for: 15s, pause: 2s, until: 2m }
seeds: 3
