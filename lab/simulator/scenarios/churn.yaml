# Autoscaling on a lossy network: every minute ten join, eight leave, two crash, and two user events are sent.
#   npm run sim -- scenario lab/simulator/scenarios/churn.yaml
members: 100
core: serf
duration: 5m
loss: 0.05
delay: [1ms, 20ms]
churn: { join: 10, leave: 8, crash: 2 }
events: 2
seeds: 2
