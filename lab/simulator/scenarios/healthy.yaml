# A hundred members join one another on a LAN and are left alone: how fast they agree, and what being a member costs.
#   npm run sim -- scenario lab/simulator/scenarios/healthy.yaml
members: 100
duration: 2m
