# Thirty of a hundred are cut off for a minute, so that each side takes the other for dead; later ten hear the others but are
# not heard. How long until all agree again?
#   npm run sim -- scenario lab/simulator/scenarios/partition.yaml
members: 100
formed: true
duration: 6m
loss: 0.01
partitions:
  - { at: 30s, for: 1m, share: 0.3 }
  - { at: 4m, for: 20s, share: 0.1, one_way: true }
seeds: 3
