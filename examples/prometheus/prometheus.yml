# Add this to your prometheus.yml. docs/guides/dashboard.md explains it.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - muster-alerts.yml

scrape_configs:
  # One entry for each balancer, because each one has a key of its own.
  - job_name: muster-lb-1
    authorization:
      credentials_file: lb-1.key # only the key that `muster dashboard --metrics` prints on lb-1
    static_configs:
      - targets: ["10.0.0.1:7374"] # its `api.listen`
        labels: { job: muster, instance: lb-1 }
